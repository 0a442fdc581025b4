//! The node's firewall: marks, the `FORWARD` policy, routed clients, source ranges and host ports on loopback.

use super::*;

const DROP_POLICY: &str = "iptables-nft -P FORWARD DROP; ip6tables-nft -P FORWARD DROP";

#[test]
fn marks_of_other_software_are_kept() -> Result<()> {
    let (cluster, _, _web) = site("kpmarks", "", "")?;
    let (node, at) = (cluster.node(0), (addresses::node(0), NODE_PORT));
    // A packet that has lost the mark is dropped after our chains.
    let rules = "add table inet other
        add chain inet other marking { type filter hook prerouting priority mangle; }
        add rule inet other marking th dport 30080 meta mark set 0x00ff0fff
        add chain inet other check { type filter hook postrouting priority 300; }
        add rule inet other check iifname eth0 ct status dnat meta mark & 0x00ff0fff != 0x00ff0fff drop";
    node.run(&["nft", rules])?;
    assert_answers(&cluster.outside, at, "web", addresses::OUTSIDE);
    // As kube-proxy and portmap request masquerading.
    let rules = "add rule inet other marking th dport 30080 meta mark set meta mark | 0x4000
        add chain inet other masquerading { type nat hook postrouting priority srcnat; }
        add rule inet other masquerading meta mark & 0x4000 != 0 masquerade";
    node.run(&["nft", rules])?;
    assert_answers(&cluster.outside, at, "web", addresses::in_pod_cidr(0, 2));
    Ok(())
}

#[test]
fn ip_masq_agent_does_not_hide_the_client_of_a_node_port() -> Result<()> {
    let (cluster, _, _web) = site("kpmasq", "", "")?;
    for (program, pods) in ["iptables-nft", "ip6tables-nft"].into_iter().zip(addresses::CLUSTER_CIDRS) {
        let rule = format!(
            "{program} -t nat -A POSTROUTING ! -d {pods} -m addrtype ! --dst-type LOCAL -j MASQUERADE"
        );
        cluster.node(0).run(&["sh", "-c", &rule])?;
    }
    assert_answers(&cluster.outside, (addresses::node(0), NODE_PORT), "web", addresses::OUTSIDE);
    assert_answers(cluster.node(0), (VIPS, Service::PORT), "web", addresses::in_pod_cidr(0, 2));
    let is_noted = || {
        cluster.lab.hosts[0]
            .status()
            .is_ok_and(|status| status["notes"].to_string().contains("IP-MASQ-AGENT"))
    };
    assert!(!is_noted());
    let rules =
        "$0 -N $1; $0 -A $1 -d 192.168.0.0/16 -j RETURN; $0 -A $1 -j MASQUERADE; $0 -I POSTROUTING -j $1";
    cluster.node(0).run(&["sh", "-ec", rules, "iptables-nft -t nat", "IP-MASQ-AGENT"])?;
    wait_for("the note on its exemptions", CONVERGE_TIMEOUT, is_noted);
    let pods = addresses::CLUSTER_CIDRS[0];
    cluster.node(0).run(&[
        "sh",
        "-c",
        &format!("iptables-nft -t nat -I POSTROUTING -s {pods} -j NETMAP --to {pods}"),
    ])?;
    wait_for("the remedy ends the note", CONVERGE_TIMEOUT, || !is_noted());
    Ok(())
}

#[test]
fn a_firewall_that_drops_the_cluster_ip_as_a_source_is_reported() -> Result<()> {
    let mut cluster = Cluster::start("kpinput", 1)?;
    cluster.add_pod_with_ports(0, "client", &[])?;
    let (node, own) = (cluster.node(0), addresses::node(0));
    let _backend = Backend::serve(node, "host", TARGET)?;
    cluster.apply(&Service::new("host", VIPS, TARGET, vec![Endpoint::ready(own, Some(0))]));
    cluster.sync()?;
    let status_after = |client| {
        ask_briefly(client, Protocol::Tcp, (VIPS.v4, Service::PORT));
        cluster.lab.hosts[0].status().expect("status")
    };
    let is_reported = |client| status_after(client)["problems"].to_string().contains("host_backend_blocked");
    let input = |rule: &str| {
        node.run(&["sh", "-c", &format!("iptables-nft -I INPUT -p tcp --dport {TARGET} {rule}")])
    };
    input("! -i lo -j DROP")?;
    input(&format!("-s {} -j ACCEPT", addresses::SERVICE_CIDRS[0]))?;
    assert_answers(node, (VIPS, Service::PORT), "host", own);
    // With kube-proxy, the pod would be dropped too.
    let audits = || status_after(&cluster.pod("client").netns)["audit"]["runs"].as_u64().expect("a count");
    let first = audits();
    wait_for("a whole audit", CONVERGE_TIMEOUT, || audits() >= first + 2);
    assert!(!is_reported(node), "the remedy is in place");
    node.run(&["iptables-nft", "-D", "INPUT", "1"])?;
    wait_for("the report", CONVERGE_TIMEOUT, || is_reported(node));
    Ok(())
}

#[test]
fn node_ports_and_egress_work_despite_a_forward_policy_of_drop() -> Result<()> {
    let (mut cluster, _, _web) = site("kpforward", "", DROP_POLICY)?;
    let _server = Backend::serve(&cluster.server, "server", TARGET)?;
    assert_answers(&cluster.outside, (addresses::node(0), NODE_PORT), "web", addresses::OUTSIDE);
    assert_answers(&cluster.pod("client").netns, (addresses::SERVER, TARGET), "server", addresses::node(0));
    cluster.configure("[firewall]\nforward_rules = false")?;
    cluster.lab.hosts[0].stop_agent()?;
    cluster.lab.hosts[0].start_agent()?;
    let rules = || cluster.node(0).run(&["iptables-nft", "-S", "FORWARD"]).expect("listed");
    wait_for("the rules to be removed", CONVERGE_TIMEOUT, || rules().trim() == "-P FORWARD DROP");
    let outcome = ask_briefly(&cluster.outside, Protocol::Tcp, (addresses::node(0).v4, NODE_PORT));
    assert_eq!(outcome, Outcome::TimedOut);
    Ok(())
}

#[test]
fn routed_clients_reach_pods_and_cluster_ips_only_with_the_setting() -> Result<()> {
    let (mut cluster, _, _web) = site("kprouted", "", "")?;
    let _local = Backend::serve(&cluster.pod("client").netns, "client", TARGET)?;
    for cidrs in [addresses::CLUSTER_CIDRS, addresses::SERVICE_CIDRS] {
        for (cidr, node) in cidrs.into_iter().zip(addresses::node(0).both()) {
            cluster.outside.ip(&format!("route add {cidr} via {node}"))?;
        }
    }
    let targets = [
        ((cluster.pod("client").ips, TARGET), "client"),
        ((cluster.pod("web").ips, TARGET), "web"),
        ((VIPS, Service::PORT), "web"),
    ];
    for ((ips, port), _) in targets {
        assert_eq!(ask_briefly(&cluster.outside, Protocol::Tcp, (ips.v4, port)), Outcome::TimedOut);
    }
    cluster.configure("[firewall]\nrouted_clients = true")?;
    cluster.lab.hosts[0].stop_agent()?;
    cluster.lab.hosts[0].start_agent()?;
    wait_for("the new rules", CONVERGE_TIMEOUT, || {
        ask_briefly(&cluster.outside, Protocol::Tcp, (VIPS.v4, Service::PORT)) != Outcome::TimedOut
    });
    for (at, backend) in targets {
        assert_answers(&cluster.outside, at, backend, addresses::OUTSIDE);
    }
    Ok(())
}

#[test]
fn node_reaches_remote_pods_from_its_underlay_address() -> Result<()> {
    let (cluster, _, _web) = site("kpbound", "", "")?;
    let (node, web, own) = (cluster.node(0), cluster.pod("web").ips, addresses::node(0));
    for family in overlay_lab::Family::ALL {
        // As if the client had bound its socket to that address.
        let gateway = addresses::in_pod_cidr(0, 1).of(family);
        node.ip(&format!("route add {} via {gateway} src {}", web.of(family), own.of(family)))?;
    }
    assert_answers(node, (web, TARGET), "web", own);
    Ok(())
}

#[test]
fn clients_outside_the_source_ranges_are_dropped() -> Result<()> {
    let (cluster, service, _web) = site("kpranges", "", "")?;
    let (balancer, outside) = (addresses::external(0, 1), addresses::OUTSIDE);
    let ranges = json!([format!("{}/32", outside.v4), format!("{}/128", outside.v6)]);
    cluster.apply(&service.with_load_balancer(balancer).with("loadBalancerSourceRanges", ranges));
    cluster.sync()?;
    // Without a rule that drops it, the node would refuse a connection to its own address.
    add_address(cluster.node(0), "lo", balancer.v4.into(), 32)?;
    cluster.server.ip(&format!("route add {} via {}", balancer.v4, addresses::node(0).v4))?;
    assert_answers(&cluster.outside, (balancer, Service::PORT), "web", outside);
    assert_eq!(ask_briefly(&cluster.server, Protocol::Tcp, (balancer.v4, Service::PORT)), Outcome::TimedOut);
    Ok(())
}

#[test]
fn host_port_on_loopback_serves_only_the_node_itself() -> Result<()> {
    const HOST_PORT: u16 = 54321;
    let mut cluster = Cluster::start("kploopback", 1)?;
    let (loopback, own) = (Ipv4Addr::LOCALHOST, addresses::node(0).v4);
    let mut backends = vec![Backend::serve(cluster.node(0), "node", TARGET)?];
    for (name, ip) in [("private", loopback), ("public", own)] {
        let port = |protocol| json!({ "hostIP": ip, "hostPort": HOST_PORT, "containerPort": TARGET, "protocol": protocol });
        cluster.add_pod_with_ports(0, name, &["tcp", "udp"].map(port))?;
        backends.push(Backend::serve(&cluster.pod(name).netns, name, TARGET)?);
    }
    let (node, pod) = (cluster.node(0), cluster.pod("public"));
    for protocol in PROTOCOLS {
        let ask = |ip: Ipv4Addr| client::ask(node, protocol, (ip, HOST_PORT).into());
        assert_eq!(ask(loopback)?, answered("private", addresses::in_pod_cidr(0, 2).v4.into()));
        assert_eq!(ask(own)?, answered("public", own.into()));
    }
    // A neighbour and a pod that route 127.0.0.1 to the node reach neither the port nor the node's listeners.
    for (netns, via) in [(&cluster.outside, own), (&pod.netns, addresses::in_pod_cidr(0, 1).v4)] {
        netns.sysctl("net/ipv4/conf/all/route_localnet", "1")?;
        netns.ip("-4 address flush dev lo")?;
        netns.ip(&format!("route add {loopback} via {via}"))?;
        for port in [HOST_PORT, TARGET] {
            assert_eq!(
                ask_briefly(netns, Protocol::Tcp, (loopback, port)),
                Outcome::TimedOut,
                "{}",
                netns.name()
            );
        }
    }
    cluster.lab.hosts[0].pause_agent(true)?;
    node.run(&["nft", "flush chain inet overlay input"])?;
    let control = client::ask(&pod.netns, Protocol::Tcp, (loopback, TARGET).into());
    cluster.lab.hosts[0].pause_agent(false)?;
    assert_eq!(control?, answered("node", pod.ips.v4.into()), "control: without our rule");
    Ok(())
}
