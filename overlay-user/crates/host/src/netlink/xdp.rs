//! Detects native XDP support through the generic netlink family `netdev` (Linux 6.3).

use netlink_packet_core::DefaultNla;
use overlay_model::{
    config::UnderlayMode,
    tables::{Ifindex, event::Framing},
};

use super::{
    Host, UnderlayError,
    generic::{self, Message},
    links::Link,
};

/// `NETDEV_CMD_DEV_GET`, `NETDEV_A_DEV_IFINDEX`, `NETDEV_A_DEV_XDP_FEATURES`.
const GET_DEVICE: u8 = 1;
const IFINDEX: u16 = 1;
const XDP_FEATURES: u16 = 3;
/// `NETDEV_XDP_ACT_BASIC`: passes and drops.
const BASIC: u64 = 1;

impl Host {
    /// Whether the underlay device should run XDP. Fails if XDP is requested but unsupported.
    pub async fn uses_xdp(&self, mode: UnderlayMode, ifindex: Ifindex) -> Result<bool, UnderlayError> {
        // This runs on every read of the underlay, and TC needs no netlink request.
        if mode != UnderlayMode::Xdp {
            return Ok(false);
        }
        let Some(link) = self.link(ifindex).await? else { return Ok(false) };
        decide(mode, &link, || supports_xdp(ifindex))
    }
}

/// `native` returns whether the driver supports XDP, or `None` if the kernel does not report it.
fn decide(
    mode: UnderlayMode,
    link: &Link,
    native: impl FnOnce() -> Option<bool>,
) -> Result<bool, UnderlayError> {
    // The program expects an Ethernet header.
    let has_ethernet = link.framing == Some(Framing::Ethernet);
    match mode {
        // On virtio-net XDP gains nothing, and makes the host's own traffic more expensive.
        UnderlayMode::Auto | UnderlayMode::Tc => Ok(false),
        UnderlayMode::Xdp if !has_ethernet || native() == Some(false) => {
            Err(UnderlayError::NoNativeXdp { name: link.name.clone() })
        }
        // If the kernel does not report it, attaching the program fails instead.
        UnderlayMode::Xdp => Ok(true),
    }
}

/// Whether a device's driver supports XDP; `None` if the kernel does not report it.
fn supports_xdp(ifindex: Ifindex) -> Option<bool> {
    let family = generic::family("netdev").ok()?;
    let device = DefaultNla::new(IFINDEX, ifindex.0.to_ne_bytes().to_vec());
    let device =
        generic::request(&Message { family, command: GET_DEVICE, attributes: vec![device] }, 0).ok()?;
    device.first().and_then(has_basic)
}

/// Whether a reply reports XDP support.
fn has_basic(reply: &Message) -> Option<bool> {
    reply.value(XDP_FEATURES).map(|features| u64::from_ne_bytes(features) & BASIC != 0)
}

/// Whether a datagram reports XDP support.
#[cfg(feature = "decoders")]
pub(super) fn decode_support(datagram: &[u8]) -> Option<bool> {
    let mut replies = Vec::new();
    generic::read::<Message>(datagram, &mut replies).ok()?;
    replies.first().and_then(has_basic)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(kind: Option<&str>) -> Link {
        Link {
            ifindex: Ifindex(2),
            name: "eth0".into(),
            kind: kind.map(Into::into),
            mac: None,
            framing: Some(Framing::Ethernet),
            mtu: 1500,
            up: true,
            arp: true,
            operational: true,
            peer: None,
            controller: None,
            vxlan: None,
        }
    }

    #[test]
    fn xdp_is_used_only_on_request_and_never_in_generic_mode() {
        let decide =
            |mode, kind, native| decide(mode, &link(kind), || native).map_err(|error| error.to_string());
        assert_eq!(decide(UnderlayMode::Auto, None, Some(true)), Ok(false));
        assert_eq!(decide(UnderlayMode::Auto, Some("veth"), Some(true)), Ok(false));
        assert_eq!(decide(UnderlayMode::Auto, None, Some(false)), Ok(false));
        assert_eq!(decide(UnderlayMode::Auto, None, None), Ok(false));
        assert_eq!(decide(UnderlayMode::Tc, None, Some(true)), Ok(false));
        assert_eq!(decide(UnderlayMode::Xdp, Some("veth"), Some(true)), Ok(true));
        assert_eq!(decide(UnderlayMode::Xdp, None, None), Ok(true));
        let refused = decide(UnderlayMode::Xdp, None, Some(false)).expect_err("generic only");
        assert!(refused.contains("eth0") && refused.contains("node.underlay_mode = \"auto\""), "{refused}");
    }

    #[test]
    fn loopback_has_no_native_xdp() {
        // Its driver has no `ndo_bpf`. Kernels before 6.3 do not report support.
        assert_ne!(supports_xdp(Ifindex(1)), Some(true));
        assert_eq!(supports_xdp(Ifindex(u32::MAX)), None);
    }
}
