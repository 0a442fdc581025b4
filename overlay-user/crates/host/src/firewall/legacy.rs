//! Finds the tables and the programs of iptables-legacy, in the calling thread's network namespace.

use std::{fs, io};

use super::forward_rules::run_program;

/// iptables-legacy for one address family.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Legacy {
    pub(super) is_v4: bool,
}

impl Legacy {
    pub(super) const BOTH: [Self; 2] = [Self::of(true), Self::of(false)];

    /// The variant for IPv4, or else for IPv6.
    pub const fn of(is_v4: bool) -> Self {
        Self { is_v4 }
    }

    /// The usual name of its program.
    pub const fn name(self) -> &'static str {
        if self.is_v4 { "iptables-legacy" } else { "ip6tables-legacy" }
    }

    /// The program of iptables-nft for the same address family.
    pub(super) const fn nft_name(self) -> &'static str {
        if self.is_v4 { "iptables-nft" } else { "ip6tables-nft" }
    }

    /// Whether it has any table.
    pub fn is_used(self) -> bool {
        !self.tables().is_empty()
    }

    pub(super) fn has_filter(self) -> bool {
        self.has_table("filter")
    }

    pub(super) fn has_table(self, table: &str) -> bool {
        self.tables().lines().any(|name| name == table)
    }

    /// The program cannot tell, because it creates a table in order to list it.
    fn tables(self) -> String {
        let family = if self.is_v4 { "ip" } else { "ip6" };
        fs::read_to_string(format!("/proc/thread-self/net/{family}_tables_names")).unwrap_or_default()
    }

    /// Its program on this host. A host without iptables-nft has it under the plain name.
    pub fn program(self) -> io::Result<&'static str> {
        let is_legacy =
            |name: &&str| run_program(name, &["--version"]).is_ok_and(|text| !text.contains("nf_tables"));
        let found =
            [self.name(), if self.is_v4 { "iptables" } else { "ip6tables" }].into_iter().find(is_legacy);
        found.ok_or_else(|| io::Error::other(format!("{} is not installed", self.name())))
    }
}
