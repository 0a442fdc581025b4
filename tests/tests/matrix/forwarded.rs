//! Checks that a cell's frames were decapsulated by the hook that its column names.

use anyhow::{Result, ensure};
use overlay_lab::{Family, Host};
use overlay_tests::support::forwarded;
use overlay_user::kernel::datapath::bpf::xdp_has_metadata;

use crate::columns::DecapHook;

/// Which of a row's frames XDP decapsulates. TC handles the others in every column.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ByXdp {
    All,
    /// Only inner IPv4. The string names the kind of IPv6 packet that XDP leaves to TC.
    OnlyIpv4(&'static str),
}

impl ByXdp {
    /// Why XDP leaves the frames of a column to TC, if it does.
    pub(crate) fn refuses(self, inner: Family) -> Option<&'static str> {
        match (self, inner) {
            _ if !xdp_has_metadata() => Some("no XDP metadata"),
            (Self::OnlyIpv4(reason), Family::V6) => Some(reason),
            (Self::All, _) | (_, Family::V4) => None,
        }
    }
}

/// The counts of frames from the underlay that a host forwarded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Forwarded {
    by_xdp: u64,
    by_tc: u64,
    /// The part of `by_tc` that went through the anchor.
    by_anchor: u64,
}

impl Forwarded {
    /// Reads the counters.
    pub(crate) fn read(host: &Host) -> Self {
        let [all, by_xdp, by_anchor] =
            ["from_underlay", "from_xdp", "to_anchor"].map(|counter| forwarded(host, counter));
        Self { by_xdp, by_tc: all - by_xdp, by_anchor }
    }

    /// The frames forwarded since this reading.
    pub(crate) fn since(self, host: &Host) -> Self {
        let now = Self::read(host);
        Self {
            by_xdp: now.by_xdp - self.by_xdp,
            by_tc: now.by_tc - self.by_tc,
            by_anchor: now.by_anchor - self.by_anchor,
        }
    }

    /// Fails unless the frames went through XDP in an XDP column, unless `refused`, and through TC otherwise.
    /// `forwards` means that their destination is a container that forwards them.
    pub(crate) fn check(self, side: DecapHook, refused: bool, forwards: bool) -> Result<()> {
        let Self { by_xdp, by_tc, by_anchor } = self;
        match side {
            DecapHook::Xdp if !refused => {
                // TC still handles neighbour discovery and the peer's ARP requests.
                ensure!(by_xdp > by_tc, "not by XDP: {self:?}");
                ensure!(by_anchor == 0, "XDP leaves no tunnel state for the anchor to clear: {self:?}");
            }
            DecapHook::Tc | DecapHook::Xdp => {
                ensure!(by_xdp == 0, "by XDP: {self:?}");
                ensure!(by_tc > 0, "not by TC: {self:?}");
                ensure!(!forwards || by_anchor > by_tc / 2, "not by the anchor: {self:?}");
            }
        }
        Ok(())
    }
}
