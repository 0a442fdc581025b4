//! The names under which the manual shows the values of `--modes`.

use anyhow::{Result, bail};

pub(crate) fn of_mode(mode: &str) -> Result<&'static str> {
    Ok(match mode {
        "hosts" => "plain hosts",
        "hosts-xdp" => "plain hosts, with overlay's XDP program attached",
        "ours" => "overlay, VXLAN",
        "direct" => "overlay, direct routing",
        "fastest" => "overlay, direct routing by `fastest`",
        "translated" => "overlay, translated",
        "translated-service" => "overlay, translated, through a VIP",
        "translated-policy" => "overlay, translated, with a policy",
        "xdp" => "overlay, VXLAN with XDP",
        "netkit" => "overlay, VXLAN with netkit",
        "swarm" => "overlay, as a Swarm plugin",
        "publish" => "overlay, `-o publish`",
        "mesh" => "Docker's routing mesh",
        "service" => "overlay, through a VIP",
        "joined" => "overlay, between routed networks",
        "egress" => "overlay, egress",
        "secret" => "overlay, encrypted",
        "policy" => "overlay, policy with 10 peers",
        "policy-10k" => "overlay, policy with 10 000 peers",
        "recorded" => "overlay, recording flows",
        "nodeport" => "overlay, through netfilter",
        "nodeport-tc" => "overlay, TC load balancing",
        "nodeport-xdp" => "overlay, XDP load balancing",
        "docker" => "Docker's overlay driver",
        "docker0" => "Docker's bridge, egress",
        "routed" => "kernel routing, no tunnel",
        "bridge" => "kernel VXLAN with a bridge",
        "flannel" => "kernel VXLAN, routed as by flannel",
        "wireguard" => "kernel VXLAN over WireGuard",
        "esp" => "kernel VXLAN over IPsec",
        "redirect" => "minimal BPF, no tunnel",
        "headers" => "minimal BPF, constant VXLAN headers",
        "cilium" => "minimal BPF with kernel VXLAN",
        "kube-proxy" => "kube-proxy, iptables",
        "kube-proxy-nft" => "kube-proxy, nftables",
        _ => bail!("the mode {mode} has no name for the manual; add one to {}", file!()),
    })
}
