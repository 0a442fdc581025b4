//! One agent, and an API server with objects but no kubelets. Pods exist only as addresses in EndpointSlices, which is
//! all that the agent reads of them.

use std::{
    net::{Ipv4Addr, SocketAddr},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{figure, map_parallel, until};
use overlay_tests::kubernetes::{
    Lab, Options, SLOW,
    client::{Peer, http},
    list,
    objects::{PORT, condition, with},
    path_from_env, text,
};
use serde_json::{Value, json};

use crate::{cluster::ANSWER, start_time::median};

/// Pods per node and per service.
const PODS: u32 = 10;
const CHANGES: u32 = 19;
const NODES: &str = "/api/v1/nodes";

pub(crate) fn large() -> Result<()> {
    Scale { lab: Lab::up("scale", Options::nodes(1)?)?, step: "scale", version: "v1", nodes: 5000 }.run()
}

pub(crate) fn old_server() -> Result<()> {
    let servers = path_from_env("OVERLAY_OLD_KUBERNETES_DIR")?;
    let lab = Lab::up("old", Options { servers, ..Options::nodes(1)? })?;
    ensure!(lab.get("/apis/discovery.k8s.io/v1").is_err(), "this server has EndpointSlice v1");
    Scale { lab, step: "old_server", version: "v1beta1", nodes: 20 }.run()
}

struct Scale {
    lab: Lab,
    step: &'static str,
    /// The version of the EndpointSlice API.
    version: &'static str,
    /// The number of nodes, including the real node `n1`, and also the number of services.
    nodes: u32,
}

/// An address in the podCIDR of node `number`.
fn pod_ip(number: u32, host: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 128, 0, 0).to_bits() + (number << 8) + host)
}

fn cluster_ip(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 96, 1, 0).to_bits() + number)
}

impl Scale {
    fn run(&self) -> Result<()> {
        let Self { lab, step, nodes, .. } = self;
        figure(step, "Kubernetes", text(&lab.get("/version")?["gitVersion"]));
        let annotations = self.first_node()?;
        println!("{step}: creating {nodes} nodes");
        let numbers: Vec<u32> = (1..=*nodes).collect();
        map_parallel(&numbers[1..], 8, |number| self.fake_node(*number, &annotations))
            .into_iter()
            .collect::<Result<()>>()?;
        println!("{step}: creating {nodes} services with {} pod addresses", nodes * PODS);
        map_parallel(&numbers, 8, |number| self.service(*number)).into_iter().collect::<Result<()>>()?;

        let start = Instant::now();
        self.start_agent()?;
        until("the maps are populated", 3 * SLOW, || {
            let status = lab.nodes[0].overlay("status")?;
            let counts = &status["counts"];
            ensure!(
                counts["nodes"] == *nodes && counts["services"].as_u64() >= Some((*nodes).into()),
                "{counts} {}",
                status["source"]
            );
            lab.nodes[0].netns.enter(|| http(([127, 0, 0, 1], 9641).into(), "GET /readyz", "", SLOW))?
        })?;
        let what =
            format!("start until the maps are populated, {nodes} nodes and services, {} pods", nodes * PODS);
        figure(step, &what, format!("{:.1?}", start.elapsed()));
        self.has_vteps(nodes - 1)?;
        self.change_slices()?;
        let start = Instant::now();
        self.fake_node(nodes + 1, &annotations)?;
        until("the new node is in the kernel", SLOW, || self.has_vteps(*nodes))?;
        figure(step, "a new node, until `dump vteps` shows it", format!("{:.1?}", start.elapsed()));
        self.idle()?;
        self.memory()
    }

    /// Lets the agent announce `n1`, then uninstalls it. Returns the node's annotations as a template for other nodes.
    fn first_node(&self) -> Result<String> {
        let host = &self.lab.nodes[0];
        self.node(1, &host.ips[0].to_string(), json!({}))?;
        self.start_agent()?;
        let annotations = until("the agent announces its node", SLOW, || {
            let node = self.lab.get(&format!("{NODES}/n1"))?;
            ensure!(
                condition(&node, "NetworkUnavailable")["status"] == "False",
                "{}",
                host.overlay("status")?
            );
            Ok(node["metadata"]["annotations"].to_string())
        })?;
        host.stop("env")?;
        host.sh("overlay uninstall")?;
        Ok(annotations)
    }

    fn start_agent(&self) -> Result<()> {
        let host = &self.lab.nodes[0];
        host.start_agent(host.ips[0])
    }

    /// Creates a fake node in the benchmarking range (RFC 2544). Packets to it are dropped by the lab's `outside`.
    fn fake_node(&self, number: u32, template: &str) -> Result<()> {
        let ip = Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 0).to_bits() + number).to_string();
        let mut annotations: serde_json::Map<_, _> =
            serde_json::from_str(&template.replace(&self.lab.nodes[0].ips[0].to_string(), &ip))?;
        annotations.retain(|key, _| !key.contains("key"));
        self.node(number, &ip, annotations.into())
    }

    fn node(&self, number: u32, ip: &str, annotations: Value) -> Result<()> {
        let node = json!({
            "metadata": { "name": format!("n{number}"), "annotations": annotations },
            "spec": { "podCIDR": format!("{}/24", pod_ip(number, 0)) },
            "status": { "addresses": [{ "type": "InternalIP", "address": ip }] },
        });
        self.lab.create(NODES, &node).map(drop)
    }

    fn slices(&self) -> String {
        format!("/apis/discovery.k8s.io/{}/namespaces/default/endpointslices", self.version)
    }

    fn endpoint(&self, ip: &str, node: u32) -> Value {
        let node = format!("n{node}");
        let location = if self.version == "v1" {
            json!({ "nodeName": node })
        } else {
            json!({ "topology": { "kubernetes.io/hostname": node } })
        };
        with(json!({ "addresses": [ip], "conditions": { "ready": true } }), location)
    }

    /// Creates a service whose pods are all on different nodes.
    fn service(&self, number: u32) -> Result<()> {
        let name = format!("s{number}");
        let spec = json!({ "clusterIP": cluster_ip(number), "ports": [{ "port": PORT, "protocol": "UDP" }] });
        self.lab.create("services", &json!({ "metadata": { "name": name }, "spec": spec }))?;
        let pods = (0..PODS).map(|pod| {
            let node = (number + pod) % self.nodes + 1;
            self.endpoint(&pod_ip(node, 100 + pod).to_string(), node)
        });
        let slice = json!({
            "metadata": { "name": name, "labels": { "kubernetes.io/service-name": name } },
            "addressType": "IPv4",
            "ports": [{ "name": "", "port": 80, "protocol": "UDP" }],
            "endpoints": pods.collect::<Vec<_>>(),
        });
        self.lab.create(&self.slices(), &slice).map(drop)
    }

    fn has_vteps(&self, expected: u32) -> Result<()> {
        let rows = self.lab.nodes[0].overlay("dump vteps")?;
        let found = list(&rows).iter().filter(|row| text(&row["vtep"]).starts_with("198.18.")).count();
        ensure!(found == expected as usize, "the kernel has {found} VTEPs of {expected}");
        Ok(())
    }

    /// Points services at a real server one by one, and measures the time from each API request until the server
    /// replies.
    fn change_slices(&self) -> Result<()> {
        let host = &self.lab.nodes[0];
        host.sh("ip netns add pod")?;
        let start = Instant::now();
        let added = host.overlay("endpoint add --network pods --netns /run/netns/pod")?;
        figure(self.step, "attaching a pod", format!("{:.1?}", start.elapsed()));
        let ip = text(&added["ips"][0]).split('/').next().context("no address")?;
        host.script(r#"nsenter --net=/run/netns/pod "$1" &> /dev/null &"#, &[ANSWER])?;
        let client = Peer::from(host);
        until("the server responds", SLOW, || client.tcp(SocketAddr::new(ip.parse()?, 80)))?;
        let (mut times, poll) = (Vec::new(), Duration::from_micros(500));
        for number in (1..=CHANGES).map(|change| change * self.nodes / CHANGES) {
            let to = SocketAddr::from((cluster_ip(number), PORT));
            ensure!(client.udp(to, 500 * poll).is_err(), "{to} replies before the change");
            let start = Instant::now();
            self.lab.patch(
                &format!("{}/s{number}", self.slices()),
                &json!({ "endpoints": [self.endpoint(ip, 1)] }),
            )?;
            while let Err(error) = client.udp(to, poll) {
                ensure!(start.elapsed() < SLOW, "the change has no effect: {error:#}");
                thread::sleep(poll / 5);
            }
            times.push(start.elapsed());
        }
        median(self.step, "a changed EndpointSlice, until its pod replies", times);
        Ok(())
    }

    /// Measures the agent's CPU time while nothing changes.
    fn idle(&self) -> Result<()> {
        // utime and stime, in hundredths of a second (proc_pid_stat(5)).
        let ticks = || -> Result<u64> {
            let times = self.lab.sh("cut -d ' ' -f 14,15 /proc/$(cat /run/env.pid)/stat")?;
            times.split_whitespace().map(|time| Ok(time.parse::<u64>()?)).sum()
        };
        let before = ticks()?;
        thread::sleep(Duration::from_secs(10));
        figure(
            self.step,
            "the agent's CPU time in 10 idle seconds",
            format!("{} ms", (ticks()? - before) * 10),
        );
        Ok(())
    }

    fn memory(&self) -> Result<()> {
        let status = self.lab.sh("cat /proc/$(cat /run/env.pid)/status")?;
        for (field, what) in [
            ("VmRSS:", "the agent's memory"),
            ("RssAnon:", "the agent's heap"),
            ("VmHWM:", "the agent's peak memory"),
        ] {
            let line = status.lines().find_map(|line| line.strip_prefix(field)).context(field)?;
            let size: u64 = line.trim_end_matches("kB").trim().parse()?;
            figure(self.step, what, format!("{} MiB", size >> 10));
        }
        let maps = self
            .lab
            .sh(r"find /sys/fs/bpf/overlay -type f -name '[A-Z]*' -exec bpftool -j map show pinned {} \;")?;
        let maps: Vec<Value> = maps.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        let size: u64 = maps.iter().filter_map(|map| map["bytes_memlock"].as_u64()).sum();
        figure(self.step, "the kernel's maps", format!("{} MiB", size >> 20));
        Ok(())
    }
}
