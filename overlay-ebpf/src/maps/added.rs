//! The result of an insertion with `BPF_NOEXIST`.

/// `-EEXIST`.
const EEXIST: i32 = -17;

/// The result of adding an entry whose key must be free.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Added {
    Yes,
    Exists,
    NoMemory,
}

impl Added {
    #[inline(always)]
    pub(super) const fn of(result: Result<(), i32>) -> Self {
        match result {
            Ok(()) => Self::Yes,
            Err(EEXIST) => Self::Exists,
            Err(_) => Self::NoMemory,
        }
    }
}
