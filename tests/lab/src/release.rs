//! The releases that today's binary is compatible with.

use std::{env, path::PathBuf};

use crate::skip;

/// A release, named after its commit. Oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    /// ABI 7.
    C81df54,
    /// 0.1.0, ABI 12: adds services, routes, published ports, encryption and metrics.
    E297773,
    /// 0.2.0, ABI 17: adds policies, the connection table, direct routing and flows.
    D8f34259,
    /// 0.3.0, ABI 20: adds DNS, selectors, translation and nodes behind NAT.
    R3212c772,
    /// 0.4.0, ABI 20: adds `cluster join`, `--publish`, the identity of nodes and reports of lost edits.
    R99f6325f,
}

impl Release {
    /// All releases.
    pub const ALL: [Self; 5] =
        [Self::C81df54, Self::E297773, Self::D8f34259, Self::R3212c772, Self::R99f6325f];
    /// The release from which CI upgrades.
    pub const LATEST: Self = Self::R99f6325f;

    /// Its abbreviated commit.
    pub fn commit(self) -> &'static str {
        match self {
            Self::C81df54 => "c81df54",
            Self::E297773 => "e297773",
            Self::D8f34259 => "d8f34259",
            Self::R3212c772 => "3212c772",
            Self::R99f6325f => "99f6325f",
        }
    }

    /// This release and all later ones.
    pub fn and_later(self) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |release| *release >= self)
    }

    /// Its `overlay` binary. If xtask has not built that, reports the test `name` as skipped.
    pub fn binary(self, name: &str) -> Option<PathBuf> {
        let dir = env::var_os("OVERLAY_RELEASES_DIR").map(PathBuf::from);
        let binary = dir.map(|dir| dir.join(self.commit()).join("overlay")).filter(|path| path.is_file());
        if binary.is_none() {
            let commit = self.commit();
            skip(
                name,
                &format!(
                    "release {commit} is not built; `cargo xtask test` builds it, or prints why it cannot"
                ),
            );
        }
        binary
    }
}
