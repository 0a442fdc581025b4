//! Stages: the parts of the pipeline that are global BPF functions.
//!
//! Each has its own stack frame, and the verifier checks it once for all of its callers (`btf_prepare_func_args`). In
//! return the kernel passes it only the packet and numbers, and takes back one number. `stage!` hides that behind an
//! ordinary signature. Whatever does not fit a number passes through the `Context`.
//!
//! A stage with several outcomes returns an enum that `stage_enum!` defines. One that changes the packet takes
//! `&mut Skb`.

use core::mem::transmute;

use overlay_common::{DropReason, map::Fdb};

/// Defines a stage. `#[symbol]` names it in verifier logs and profiles.
///
/// It takes a borrowed `Skb` or `XdpBuff`, the `&mut ContextCell`, and `Word`s, and returns a `Word`. BPF allows five
/// arguments besides the context. The body must use each: callers leave an unused one undefined, which the verifier
/// rejects.
macro_rules! stage {
    (
        $(#[doc = $doc:literal])*
        #[symbol($symbol:ident)]
        $vis:vis fn $name:ident($($parameters:tt)*) -> $result:ty $body:block
    ) => {
        $(#[doc = $doc])*
        #[inline(always)]
        $vis fn $name($($parameters)*) -> $result {
            #[inline(always)]
            fn body($($parameters)*) -> $result $body

            stage!(@wrap $symbol $result, [] [] $($parameters)*)
        }
    };

    // Each of these rules moves one parameter into two lists: the registers with the caller's values, and the
    // arguments of the body.
    (
        @wrap $symbol:ident $result:ty, $registers:tt [$($arguments:tt)*]
        $name:ident: &mut ContextCell $(, $($rest:tt)*)?
    ) => {{
        let _lent = $name;
        stage!(@wrap $symbol $result, $registers [$($arguments)* &mut ContextCell::new(),] $($($rest)*)?)
    }};
    (@wrap $symbol:ident $result:ty, $registers:tt $arguments:tt $name:ident: &mut $($rest:tt)*) => {
        stage!(@wrap $symbol $result, $registers $arguments $name: & $($rest)*)
    };
    (
        @wrap $symbol:ident $result:ty, [$($registers:tt)*] [$($arguments:tt)*]
        $name:ident: &$type:ty $(, $($rest:tt)*)?
    ) => {
        stage!(
            @wrap $symbol $result,
            [$($registers)* $name: *mut <$type as $crate::stage::Handle>::Raw = $crate::stage::Handle::as_raw($name),]
            [$($arguments)* &mut $crate::stage::Handle::from_raw($name),]
            $($($rest)*)?
        )
    };
    (
        @wrap $symbol:ident $result:ty, [$($registers:tt)*] [$($arguments:tt)*]
        $name:ident: $type:ty $(, $($rest:tt)*)?
    ) => {
        stage!(
            @wrap $symbol $result,
            [$($registers)* $name: u64 = $crate::stage::Word::encode($name),]
            [$($arguments)* $crate::stage::Word::decode($name),]
            $($($rest)*)?
        )
    };

    (@wrap $symbol:ident $result:ty, [$($register:ident: $type:ty = $value:expr,)*] [$($argument:expr,)*]) => {{
        #[unsafe(no_mangle)]
        #[inline(never)]
        #[allow(clippy::multiple_unsafe_ops_per_block, reason = "one per argument")]
        unsafe extern "C" fn $symbol($($register: $type),*) -> u64 {
            // SAFETY: the only caller is below. It holds the borrows that are recreated here, and has encoded each word
            // from the type that it is decoded to.
            $crate::stage::Word::encode(unsafe { body($($argument),*) })
        }
        #[allow(clippy::multiple_unsafe_ops_per_block, reason = "the two halves of one call")]
        // SAFETY: as above.
        unsafe { <$result as $crate::stage::Word>::decode($symbol($($value),*)) }
    }};
}
pub(crate) use stage;

/// Defines an enum that a stage returns or takes. Its discriminant is its `Word`, so passing it costs nothing.
macro_rules! stage_enum {
    ($(#[$meta:meta])* $vis:vis enum $name:ident { $(#[$first_meta:meta])* $first:ident, $($rest:tt)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq)]
        #[must_use]
        #[repr(u64)]
        $vis enum $name {
            $(#[$first_meta])*
            $first = $crate::stage::FIRST_OUTCOME,
            $($rest)*
        }

        impl $crate::stage::Word for $name {
            #[inline(always)]
            fn encode(self) -> u64 {
                self as u64
            }

            #[inline(always)]
            unsafe fn decode(word: u64) -> Self {
                // SAFETY: the word is a discriminant.
                unsafe { core::mem::transmute::<u64, Self>(word) }
            }
        }

        // SAFETY: the discriminants count up from `FIRST_OUTCOME`.
        unsafe impl $crate::stage::Outcome for $name {}
    };
}
pub(crate) use stage_enum;

/// The lowest word of an `Outcome`. Outcomes are negative, so one instruction tells them from drop reasons.
pub(crate) const FIRST_OUTCOME: u64 = (-64_i64).cast_unsigned();
/// The word of `Ok(None)`.
const NONE: u64 = FIRST_OUTCOME - 1;

/// The owner of the pointer that a program is called with.
pub(crate) trait Handle {
    /// What the kernel's pointer points to.
    type Raw;

    /// # Safety
    /// The pointer is the program's argument, and no other handle is used while this one lives.
    unsafe fn from_raw(raw: *mut Self::Raw) -> Self;

    /// # Safety
    /// The pointer is used only for what the caller's borrow of the handle allows.
    unsafe fn as_raw(&self) -> *mut Self::Raw;
}

/// A value that fits a register.
pub(crate) trait Word {
    fn encode(self) -> u64;

    /// # Safety
    /// The word comes from `encode` of the same type.
    unsafe fn decode(word: u64) -> Self;
}

/// A `Word` that can share its register with a `DropReason`.
///
/// # Safety
/// No value's word is below `FIRST_OUTCOME`.
pub(crate) unsafe trait Outcome: Word {}

// SAFETY: see `encode`.
unsafe impl Outcome for () {}

impl Word for () {
    #[inline(always)]
    fn encode(self) -> u64 {
        FIRST_OUTCOME
    }

    #[inline(always)]
    unsafe fn decode(_: u64) {}
}

impl Word for bool {
    #[inline(always)]
    fn encode(self) -> u64 {
        self.into()
    }

    #[inline(always)]
    unsafe fn decode(word: u64) -> Self {
        // The mask needs no branch, and shows the verifier the range.
        word & 1 != 0
    }
}

macro_rules! integer_words {
    ($($type:ty),*) => {$(
        impl Word for $type {
            #[inline(always)]
            fn encode(self) -> u64 {
                self.into()
            }

            #[inline(always)]
            unsafe fn decode(word: u64) -> Self {
                // SAFETY: it had this type. Knowing that, the compiler does not clear the upper bits.
                unsafe { Self::try_from(word).unwrap_unchecked() }
            }
        }
    )*};
}
integer_words!(u8, u16, u32, u64);

impl Word for Fdb {
    #[inline(always)]
    fn encode(self) -> u64 {
        self.word()
    }

    #[inline(always)]
    unsafe fn decode(word: u64) -> Self {
        Self::from_word(word).unwrap_or(Self::NONE)
    }
}

impl Word for DropReason {
    #[inline(always)]
    fn encode(self) -> u64 {
        self as u64
    }

    #[inline(always)]
    unsafe fn decode(word: u64) -> Self {
        // SAFETY: the word is a discriminant. A `match` would give the verifier a branch for each.
        unsafe { transmute::<u32, Self>(word as u32) }
    }
}

impl<T: Outcome> Word for Result<T, DropReason> {
    #[inline(always)]
    fn encode(self) -> u64 {
        self.map_or_else(Word::encode, Word::encode)
    }

    #[inline(always)]
    unsafe fn decode(word: u64) -> Self {
        if word.cast_signed() >= 0 {
            // SAFETY: only drop reasons have such words.
            Err(unsafe { Word::decode(word) })
        } else {
            // SAFETY: only outcomes have such words.
            Ok(unsafe { Word::decode(word) })
        }
    }
}

impl<T: Outcome> Word for Result<Option<T>, DropReason> {
    #[inline(always)]
    fn encode(self) -> u64 {
        self.map_or_else(Word::encode, |outcome| outcome.map_or(NONE, Word::encode))
    }

    #[inline(always)]
    unsafe fn decode(word: u64) -> Self {
        // SAFETY: all other words are those of a `Result<T, _>`.
        if word == NONE { Ok(None) } else { unsafe { Result::<T, DropReason>::decode(word) }.map(Some) }
    }
}
