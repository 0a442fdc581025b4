//! A problem or a note, whether its code is a released one or not.

use std::time::Duration;

use overlay_common::DropReason;

use super::{Cause, ExtendedCode, Problem, ProblemCode, Severity};

/// A value that the API and the JSON output have as a `code`.
pub trait Code: Copy {
    /// The stable name.
    fn name(self) -> &'static str;
}

impl Code for ProblemCode {
    fn name(self) -> &'static str {
        self.as_str()
    }
}

impl Code for ExtendedCode {
    fn name(self) -> &'static str {
        self.as_str()
    }
}

impl Code for Cause {
    fn name(self) -> &'static str {
        self.as_str()
    }
}

impl Code for DropReason {
    fn name(self) -> &'static str {
        Self::name(self)
    }
}

/// The code of a finding in `overlay status`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum StatusCode {
    /// A code of 0.4.0 or earlier.
    Released(ProblemCode),
    /// A later code.
    Extended(ExtendedCode),
    /// A client of the API has reported a code that this version does not know.
    Unknown(String),
}

impl From<ProblemCode> for StatusCode {
    fn from(code: ProblemCode) -> Self {
        Self::Released(code)
    }
}

impl From<ExtendedCode> for StatusCode {
    fn from(code: ExtendedCode) -> Self {
        Self::Extended(code)
    }
}

impl StatusCode {
    /// The code with this name.
    pub fn parse(name: &str) -> Self {
        let mut known =
            ProblemCode::ALL.into_iter().map(Self::Released).chain(ExtendedCode::ALL.map(Self::Extended));
        known.find(|code| code.as_str() == name).unwrap_or_else(|| Self::Unknown(name.to_owned()))
    }

    /// The stable name.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Released(code) => code.as_str(),
            Self::Extended(code) => code.as_str(),
            Self::Unknown(name) => name,
        }
    }

    /// The released code, if this code is one.
    pub const fn released(&self) -> Option<ProblemCode> {
        if let Self::Released(code) = self { Some(*code) } else { None }
    }

    /// What a finding with this code means for the node.
    pub const fn severity(&self) -> Severity {
        match self {
            Self::Released(code) => code.severity(),
            Self::Extended(code) => code.severity(),
            Self::Unknown(_) => Severity::Note,
        }
    }
}

/// One entry of `overlay status`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of problem.
    pub code: StatusCode,
    /// The fault, with the names and addresses of its subject.
    pub message: String,
    /// The remedy.
    pub fix: String,
    /// For how long the fault has existed, if its source measures that.
    pub age: Duration,
}

impl Finding {
    /// A finding with the general remedy of its code.
    pub fn new(code: ExtendedCode, message: impl Into<String>) -> Self {
        Self::of(StatusCode::Extended(code), message.into(), code.remedy().to_owned())
    }

    /// A finding with any code.
    pub const fn of(code: StatusCode, message: String, fix: String) -> Self {
        Self { code, message, fix, age: Duration::ZERO }
    }

    /// Replaces the general remedy with a more specific one, such as the exact command.
    #[must_use]
    pub fn with_fix(self, fix: impl Into<String>) -> Self {
        Self { fix: fix.into(), ..self }
    }
}

impl From<Problem> for Finding {
    fn from(Problem { code, message, fix }: Problem) -> Self {
        Self::of(StatusCode::Released(code), message, fix)
    }
}
