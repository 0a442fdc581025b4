//! DNS clients, and a server for the names outside the overlay.

use std::{
    fs::{self, File},
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};
use overlay_lab::{Lab, Netns, Process, run, until};

/// The name that `Upstream` has an address for, and that address.
pub const OUTSIDE: (&str, &str) = ("www.example.test", "192.0.2.80");
/// A name with so many addresses that they need TCP.
pub const LARGE: (&str, usize) = ("large.example.test", 200);

/// dnsmasq, which logs each query.
pub struct Upstream {
    _process: Process,
    log: PathBuf,
    /// Its own namespace, if it has one.
    _machine: Option<Netns>,
}

impl Upstream {
    /// Serves at an address of a namespace. Other names than its own do not exist.
    pub fn start(netns: &Netns, at: IpAddr, dir: &Path) -> Result<Self> {
        let (log, hosts) = (dir.join("dnsmasq.log"), dir.join("dnsmasq.hosts"));
        let large = (1..=LARGE.1).map(|last| format!("198.51.100.{last} {}\n", LARGE.0));
        fs::write(&hosts, format!("{} {}\n{}", OUTSIDE.1, OUTSIDE.0, large.collect::<String>()))?;
        let process =
            Process::spawn(dnsmasq(netns, at, &hosts).arg("--log-queries").stderr(File::create(&log)?))?;
        until("dnsmasq responds", Duration::from_secs(20), || {
            dig(netns.command("dig"), &format!("@{at} {}", OUTSIDE.0))
        })?;
        Ok(Self { _process: process, log, _machine: None })
    }

    /// Serves on the underlay, as the second resolver of a lab whose agents have not started. Nothing listens
    /// at the first, 127.0.0.1.
    pub fn for_hosts(lab: &Lab) -> Result<Self> {
        let (resolver, dir) = (IpAddr::from([10, 88, 0, 53]), &lab.hosts[0].dir);
        fs::write(dir.join("resolv.conf"), format!("nameserver 127.0.0.1\r\nnameserver {resolver}\r\n"))?;
        for host in &lab.hosts {
            host.append_config(&format!("[dns]\nresolv_conf = \"{}/resolv.conf\"", dir.display()))?;
        }
        let machine = lab.add_machine("dns", &[resolver])?;
        let started = Self::start(&machine, resolver, dir)?;
        Ok(Self { _machine: Some(machine), ..started })
    }

    /// Whether any query had this text in its name.
    pub fn has_seen(&self, text: &str) -> bool {
        fs::read_to_string(&self.log).is_ok_and(|log| log.contains(text))
    }
}

/// The command for a dnsmasq that knows only a hosts file.
pub fn dnsmasq(netns: &Netns, at: IpAddr, hosts: &Path) -> Command {
    let mut command = netns.command("dnsmasq");
    command.args("--keep-in-foreground --conf-file=/dev/null --pid-file --user=root --log-facility=- --no-resolv --no-hosts --local=/#/ --bind-interfaces".split(' '));
    command.arg(format!("--listen-address={at}")).arg(format!("--addn-hosts={}", hosts.display()));
    command
}

/// Runs `dig`, and returns the response code followed by the sorted answers.
pub fn dig(mut dig: Command, arguments: &str) -> Result<String> {
    let printed = run(dig
        .args(["-r", "+tries=1", "+time=8", "+noall", "+comments", "+answer"])
        .args(arguments.split(' ')))?;
    let code = printed.rsplit_once("status: ").and_then(|(_, rest)| rest.split(',').next());
    let records = printed.lines().filter(|line| !line.starts_with(';'));
    let mut words: Vec<&str> = records.filter_map(|line| line.split_whitespace().next_back()).collect();
    words.sort_unstable();
    words.insert(0, code.with_context(|| format!("dig has no response: {printed}"))?);
    Ok(words.join(" "))
}

/// A query for the IPv4 addresses of a name.
pub fn query(id: u16, name: &str) -> Vec<u8> {
    let labels = name.split('.').flat_map(|label| [label.len() as u8].into_iter().chain(label.bytes()));
    id.to_be_bytes()
        .into_iter()
        .chain([1, 0, 0, 1, 0, 0, 0, 0, 0, 0])
        .chain(labels)
        .chain([0, 0, 1, 0, 1])
        .collect()
}

/// Whether a message is the successful response to a `query`, with an answer.
pub fn is_answer(id: u16, message: &[u8]) -> bool {
    matches!(message, [a, b, _, code, _, _, _, count, ..] if [*a, *b] == id.to_be_bytes() && code.trailing_zeros() >= 4 && *count > 0)
}
