//! The paths that a frame can take through the programs.

use overlay_common::{MacAddr, mark};

use crate::{
    fixture::{EndpointAddrs, LOCAL, VNI, endpoint_addresses, vtep_of},
    frames,
};

/// The return value of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// `TC_ACT_UNSPEC`.
    Pass = -1,
    /// `TC_ACT_SHOT`.
    Drop = 2,
    /// `TC_ACT_REDIRECT`.
    Redirect = 7,
}

/// Which remote endpoints a frame may refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// None: the frame is always the same.
    One,
    /// Any remote endpoint.
    All,
    /// Remote endpoints with an IPv6 address.
    V6,
}

/// A path through a program.
pub struct Path {
    pub program: &'static str,
    /// Description of the frame.
    pub name: &'static str,
    pub verdict: Verdict,
    /// The counter or drop reason that the frame increments, if any.
    pub counted: Option<&'static str>,
    pub keys: Keys,
    /// Builds the frame for a remote endpoint.
    pub frame: fn(&EndpointAddrs, u32) -> Vec<u8>,
    /// The packet's mark and priority.
    pub mark_and_priority: (u32, u32),
}

impl Path {
    /// Program and frame.
    pub fn title(&self) -> String {
        format!("{}: {}", self.program, self.name)
    }

    /// The frame for the remote endpoint with this number.
    pub fn frame(&self, number: u32) -> Vec<u8> {
        (self.frame)(&endpoint_addresses(number), number)
    }
}

const fn from_container(
    name: &'static str,
    counted: &'static str,
    keys: Keys,
    frame: fn(&EndpointAddrs, u32) -> Vec<u8>,
) -> Path {
    let (program, verdict) = ("from_container", Verdict::Redirect);
    Path { program, name, verdict, counted: Some(counted), keys, frame, mark_and_priority: (0, 0) }
}

const fn from_underlay(name: &'static str, frame: fn(&EndpointAddrs, u32) -> Vec<u8>, keys: Keys) -> Path {
    Path { program: "from_underlay", counted: Some("from_underlay"), ..from_container(name, "", keys, frame) }
}

const fn dropped(path: Path, reason: &'static str) -> Path {
    Path { verdict: Verdict::Drop, counted: Some(reason), ..path }
}

const fn to_underlay(name: &'static str, mark: u32) -> Path {
    let path = from_container(name, "", Keys::One, |other, _| frames::tcp_v4(&local_endpoint(), other));
    Path {
        program: "to_underlay",
        verdict: Verdict::Pass,
        counted: None,
        mark_and_priority: (mark, 0),
        ..path
    }
}

const fn reference(program: &'static str, name: &'static str, verdict: Verdict) -> Path {
    let path = from_container(name, "", Keys::One, |other, _| frames::udp_v4(&local_endpoint(), other));
    Path { program, verdict, counted: None, ..path }
}

/// The local endpoint on the ingress port.
fn local_endpoint() -> EndpointAddrs {
    endpoint_addresses(0)
}

/// The reference programs. The first measures the fixed cost of running a program.
pub const REFERENCE: [Path; 5] = [
    reference("empty", "IPv4 UDP", Verdict::Pass),
    reference("four_lru", "IPv4 UDP to a VTEP", Verdict::Redirect),
    reference("redirect_out", "IPv4 UDP to a host", Verdict::Redirect),
    reference("redirect_in", "IPv4 UDP delivered", Verdict::Redirect),
    reference("tunnel_out", "IPv4 UDP to a device", Verdict::Redirect),
];

/// The paths through the `overlay` programs.
pub const OURS: [Path; 17] = [
    from_container("IPv4 UDP to a VTEP", "to_underlay", Keys::All, |to, _| {
        frames::udp_v4(&local_endpoint(), to)
    }),
    from_container("IPv4 TCP to a VTEP", "to_underlay", Keys::All, |to, _| {
        frames::tcp_v4(&local_endpoint(), to)
    }),
    from_container("IPv6 UDP to a VTEP", "to_underlay", Keys::All, |to, _| {
        frames::udp_v6(&local_endpoint(), to)
    }),
    from_container("IPv4 UDP delivered locally", "to_local", Keys::One, |_, _| {
        frames::udp_v4(&local_endpoint(), &endpoint_addresses(LOCAL - 1))
    }),
    from_container("ARP proxy reply", "arp_answered", Keys::All, |to, _| frames::arp(&local_endpoint(), to)),
    from_container("NDP proxy reply", "nd_answered", Keys::V6, |to, _| {
        frames::solicitation(&local_endpoint(), to)
    }),
    dropped(
        from_container("spoofed source IP", "", Keys::One, |to, _| {
            frames::udp_v4(&EndpointAddrs { v4: to.v4, ..local_endpoint() }, to)
        }),
        "spoofed_ip",
    ),
    dropped(
        from_container("unknown MAC address", "", Keys::One, |to, _| {
            frames::udp_v4(&local_endpoint(), &EndpointAddrs { mac: MacAddr::new([2, 0, 0, 0, 0, 9]), ..*to })
        }),
        "unknown_mac",
    ),
    dropped(
        Path {
            program: "unguarded",
            ..from_container("any", "", Keys::One, |to, _| frames::udp_v4(&local_endpoint(), to))
        },
        "unguarded",
    ),
    from_underlay(
        "IPv4 UDP delivered",
        |src, node| frames::vxlan(vtep_of(node), &frames::udp_v4(src, &local_endpoint())),
        Keys::All,
    ),
    from_underlay(
        "IPv4 TCP delivered",
        |src, node| frames::vxlan(vtep_of(node), &frames::tcp_v4(src, &local_endpoint())),
        Keys::All,
    ),
    from_underlay(
        "IPv6 UDP delivered",
        |src, node| frames::vxlan(vtep_of(node), &frames::udp_v6(src, &local_endpoint())),
        Keys::All,
    ),
    Path {
        verdict: Verdict::Pass,
        counted: None,
        ..from_underlay("host TCP", |other, _| frames::tcp_v4(&local_endpoint(), other), Keys::One)
    },
    dropped(
        from_underlay(
            "unknown VTEP",
            |src, _| frames::vxlan([10, 99, 0, 1].into(), &frames::udp_v4(src, &local_endpoint())),
            Keys::One,
        ),
        "unknown_vtep",
    ),
    Path {
        program: "from_anchor",
        mark_and_priority: (mark::ANCHOR, mark::Anchored::Frame(VNI).priority()),
        ..from_underlay("IPv4 UDP delivered", |src, _| frames::udp_v4(src, &local_endpoint()), Keys::All)
    },
    to_underlay("overlay VXLAN", mark::to_vtep(0)),
    to_underlay("host TCP", 0),
];
