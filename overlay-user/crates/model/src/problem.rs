//! The problems that `overlay status` reports. Each code is declared once, with its severity, cause and remedy; the
//! table in `docs/troubleshooting.md` is generated from the lists in `codes` and `extended_codes`.

/// What a problem means for the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Listed under `notes`; the node stays healthy.
    Note,
    /// The node is degraded, but new containers get a working network. A failure of a peer or of the cluster engine is
    /// never worse than this, so that one failure does not make every node unready.
    Degraded,
    /// The node is degraded and `/readyz` fails: new containers would not get a working network.
    NotReady,
}

impl Severity {
    /// The name that the manual uses.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Degraded => "degraded",
            Self::NotReady => "not ready",
        }
    }
}

/// One occurrence of a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The kind of problem.
    pub code: ProblemCode,
    /// The fault, with the names and addresses involved.
    pub message: String,
    /// The remedy.
    pub fix: String,
}

impl Problem {
    /// A problem with the general remedy of its code.
    pub fn new(code: ProblemCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), fix: code.remedy().to_owned() }
    }

    /// Replaces the general remedy with a more specific one, such as the exact command.
    #[must_use]
    pub fn with_fix(self, fix: impl Into<String>) -> Self {
        Self { fix: fix.into(), ..self }
    }
}

/// Defines an enum of codes from one list, so that no code lacks a severity, a cause or a remedy.
macro_rules! problem_codes {
    ($(#[$meta:meta])* enum $name:ident: $($variant:ident, $code:literal, $severity:ident, $cause:literal, $remedy:literal;)+) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $(#[doc = $cause] $variant,)+
        }

        impl $name {
            /// Every code, in the order of the manual.
            pub const ALL: [Self; [$($code),+].len()] = [$(Self::$variant),+];

            /// The stable code in JSON and in metric labels.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $code,)+
                }
            }

            /// What the problem means for the node.
            pub const fn severity(self) -> Severity {
                match self {
                    $(Self::$variant => Severity::$severity,)+
                }
            }

            /// What causes the problem.
            pub const fn cause(self) -> &'static str {
                match self {
                    $(Self::$variant => $cause,)+
                }
            }

            /// The general remedy.
            pub const fn remedy(self) -> &'static str {
                match self {
                    $(Self::$variant => $remedy,)+
                }
            }
        }
    };
}

// After the macro, which it uses.
mod causes;
mod codes;
mod extended_codes;
mod finding;
mod setup;

pub use self::{
    causes::Cause,
    codes::ProblemCode,
    extended_codes::ExtendedCode,
    finding::{Code, Finding, StatusCode},
    setup::Setup,
};

impl ProblemCode {
    /// A descriptive name, for the released codes that are not self-explanatory.
    pub const fn alias(self) -> Option<&'static str> {
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "a new code gets a descriptive name from the start"
        )]
        match self {
            Self::PathBlocked => Some("path_blocked"),
            Self::Firewall => Some("firewall"),
            Self::EgressBlocked => Some("egress_blocked"),
            Self::MulticastGroups => Some("multicast_groups"),
            Self::RecordLimit => Some("record_limit"),
            Self::Unsupported => Some("unsupported"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn codes_and_aliases_are_unique() {
        let codes = ProblemCode::ALL.map(ProblemCode::as_str);
        let names: Vec<_> = codes
            .into_iter()
            .chain(ExtendedCode::ALL.map(ExtendedCode::as_str))
            .chain(ProblemCode::ALL.iter().filter_map(|code| code.alias()))
            .collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
    }

    #[test]
    fn every_problem_code_is_in_the_manual() {
        let row = |code: ProblemCode| {
            let alias = code.alias().map_or_else(String::new, |alias| format!(" (`{alias}`)"));
            let (severity, cause, remedy) = (code.severity().as_str(), code.cause(), code.remedy());
            format!("| `{}`{alias} | {severity} | {cause} | {remedy} |\n", code.as_str())
        };
        let extended = ExtendedCode::ALL.map(|code| {
            format!(
                "| `{}` | {} | {} | {} |\n",
                code.as_str(),
                code.severity().as_str(),
                code.cause(),
                code.remedy()
            )
        });
        let rows: String = ProblemCode::ALL.into_iter().map(row).chain(extended).collect();
        let table = format!("| code | severity | cause | remedy |\n|---|---|---|---|\n{rows}");
        overlay_manual::check_generated("docs/troubleshooting.md", "problem-codes", &table);
    }
}
