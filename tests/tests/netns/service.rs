//! The agent as a systemd service: its notifications, and whether the unit file grants what it needs.

use std::{
    fs,
    io::ErrorKind,
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use overlay_lab::{Host, hang_timeout, output_within, skip, wait_for};
use overlay_tests::{
    LabBuilder,
    support::{BLUE, addresses, assert_no_repairs, container, endpoint, links},
};
use rustix::process::{Pid, Signal, kill_process};

/// The watchdog interval. The agent sends at least two keep-alives per interval.
const WATCHDOG: Duration = Duration::from_millis(400);
/// Timeout for every wait.
const LIMIT: Duration = Duration::from_secs(10);

/// A process that the lab does not manage. It is killed on drop.
struct Service(Child);

impl Service {
    /// Runs the agent of `host` under `wrapper`, with `NOTIFY_SOCKET` if one is given.
    fn start(host: &Host, wrapper: &[&str], notify: Option<&Path>) -> Self {
        let mut command = host.netns.command("env");
        command.args(wrapper).arg(&host.overlay).arg("agent").envs(host.environment());
        // With the directory on its command line, the next lab of this name can find an agent that a crashed test left
        // behind.
        command.arg("--run-dir").arg(host.dir.join("run"));
        if let Some(socket) = notify {
            command.env("NOTIFY_SOCKET", socket).env("WATCHDOG_USEC", WATCHDOG.as_micros().to_string());
        }
        let log = fs::File::create(host.log_file()).expect("a log");
        Self(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().expect("started"))
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("it lives");
    }

    /// Whether a signal has stopped all threads of the process.
    fn is_stopped(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.0.id())).expect("its threads");
        threads.flatten().all(|thread| {
            fs::read_to_string(thread.path().join("status")).is_ok_and(|status| status.contains("State:\tT"))
        })
    }

    fn wait_until_ready(&mut self, host: &Host) {
        wait_for("an answer", LIMIT, || {
            assert!(self.0.try_wait().expect("polled").is_none(), "the agent exited: {}", host.log());
            host.status().is_ok()
        });
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // It may have exited already.
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Waits for a notification line that begins with `start`, and returns it.
fn wait_line(manager: &UnixDatagram, start: &str) -> String {
    let begun = Instant::now();
    while begun.elapsed() < hang_timeout(LIMIT) {
        if let Some(line) = receive(manager, LIMIT).into_iter().find(|line| line.starts_with(start)) {
            return line;
        }
    }
    panic!("no {start} within {:?}", hang_timeout(LIMIT));
}

/// The lines of the next message. Empty if none arrives within `limit`.
fn receive(manager: &UnixDatagram, limit: Duration) -> Vec<String> {
    let mut message = [0; 4096];
    manager.set_read_timeout(Some(limit)).expect("set");
    match manager.recv(&mut message) {
        Ok(length) => String::from_utf8_lossy(&message[..length]).lines().map(str::to_owned).collect(),
        // `SIGCHLD` from an exiting child interrupts the call.
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Vec::new(),
        Err(error) => panic!("{error}"),
    }
}

/// Discards all pending messages.
fn drain(manager: &UnixDatagram) {
    while !receive(manager, Duration::from_millis(1)).is_empty() {}
}

#[test]
fn agent_notifies_ready_watchdog_and_stopping() {
    let lab = LabBuilder::new("sdnotify", 2).containers(&[("a", 0)]).build();
    lab.write_cluster().expect("written");
    let host = &lab.hosts[0];
    let socket = host.dir.join("notify");
    let manager = UnixDatagram::bind(&socket).expect("a socket");
    let mut agent = Service::start(host, &[], Some(&socket));
    assert_eq!(wait_line(&manager, ""), "READY=1", "READY is the first notification");
    let status = host.status().expect("a ready agent responds");
    assert_eq!(status["programs"].as_array().map(Vec::len), Some(3), "the tables are written: {status}");
    assert_eq!(status["counts"]["endpoints"], 1, "{status}");
    wait_line(&manager, "STATUS=");
    for _ in 0..3 {
        wait_line(&manager, "WATCHDOG=1");
    }
    // Keep-alives stop while the agent is stopped, and resume with it.
    agent.signal(Signal::STOP);
    wait_for("the agent to stop", LIMIT, || agent.is_stopped());
    drain(&manager);
    assert!(receive(&manager, 4 * WATCHDOG).is_empty(), "a stopped agent sent a notification");
    agent.signal(Signal::CONT);
    wait_line(&manager, "WATCHDOG=1");
    // The status line reports problems.
    lab.write_cluster_text("[[node").expect("written");
    wait_for("the status", LIMIT, || wait_line(&manager, "STATUS=").starts_with("STATUS=degraded: "));
    agent.signal(Signal::TERM);
    wait_line(&manager, "STOPPING=1");
    assert_eq!(agent.0.wait().expect("exited").code(), Some(0));
}

/// The unit file.
fn unit() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/overlay.service")
}

/// The unit's capability bounding set, in the syntax of setpriv(1).
fn granted() -> String {
    let text = fs::read_to_string(unit()).expect("the unit file");
    let line = text.lines().find_map(|line| line.strip_prefix("CapabilityBoundingSet=")).expect("a set");
    let names =
        line.split_whitespace().map(|name| format!(",+{}", name.trim_start_matches("CAP_").to_lowercase()));
    format!("-all{}", names.collect::<String>())
}

#[test]
fn the_capabilities_of_the_unit_suffice() {
    let lab = LabBuilder::new("unitcaps", 1).containers(&[("a", 0), ("b", 0)]).build();
    lab.write_cluster().expect("written");
    let (host, a, b) = (&lab.hosts[0], container(&lab, "a"), container(&lab, "b"));
    host.append_config("[api]\ngroup = 64343").expect("written");
    let granted = granted();
    let wrapper = ["setpriv", "--no-new-privs", "--bounding-set", &granted, "--inh-caps", "-all"];
    let mut agent = Service::start(host, &wrapper, None);
    agent.wait_until_ready(host);
    // A process with all capabilities, as in a privileged container. Its namespace is passed as a /proc path, as
    // container engines do.
    let process = Service(a.netns.command("sleep").arg("600").spawn().expect("started"));
    wait_for("its namespace", LIMIT, || {
        let link = |path: &Path| fs::metadata(path).map(|found| std::os::unix::fs::MetadataExt::ino(&found));
        let path = format!("/proc/{}/ns/net", process.0.id());
        link(Path::new(&path)).is_ok_and(|inode| link(&a.netns.path()).is_ok_and(|own| own == inode))
    });
    let path = format!("/proc/{}/ns/net", process.0.id());
    for (name, path) in [("a", path.as_str()), ("b", b.netns.path().to_str().expect("UTF-8"))] {
        host.query(&["endpoint", "add", "--network", BLUE, "--name", name, "--netns", path]).expect("bound");
    }
    assert!(a.netns.ping(addresses(2)[0]));
    // The helper process applies the MTU, with no more capabilities than the agent.
    host.netns.ip("link set eth0 mtu 1400").expect("set");
    for container in [a, b] {
        wait_for(&format!("the MTU of {}", container.name), LIMIT, || {
            links(&container.netns)["eth0"]["mtu"] == 1350
        });
    }
    let status = host.status().expect("status");
    assert_eq!(status["state"], "healthy", "{status}");
    host.query(&["endpoint", "delete", "a"]).expect("unbound");
    assert_eq!(endpoint(host, "a")["state"], "unbound");
    agent.signal(Signal::TERM);
    assert_eq!(agent.0.wait().expect("exited").code(), Some(0), "{}", host.log());
}

#[test]
fn three_capabilities_suffice_except_for_container_mtus() {
    let lab = LabBuilder::new("threecaps", 1).containers(&[("a", 0), ("b", 0)]).build();
    lab.write_cluster().expect("written");
    let (host, a, b) = (&lab.hosts[0], container(&lab, "a"), container(&lab, "b"));
    let wrapper = ["setpriv", "--bounding-set", "-all,+bpf,+net_admin,+perfmon", "--inh-caps", "-all"];
    for time in ["first", "adopting"] {
        let mut agent = Service::start(host, &wrapper, None);
        agent.wait_until_ready(host);
        if time == "first" {
            for (name, container) in [("a", a), ("b", b)] {
                let path = container.netns.path().display().to_string();
                host.query(&["endpoint", "add", "--network", BLUE, "--name", name, "--netns", &path])
                    .expect("bound");
            }
        }
        assert!(a.netns.ping(addresses(2)[0]), "{time}");
        // An audit must find nothing to repair.
        wait_for("audits", LIMIT, || host.status().expect("status")["audit"]["runs"].as_u64() >= Some(2));
        assert_no_repairs(host);
        agent.signal(Signal::TERM);
        assert_eq!(agent.0.wait().expect("exited").code(), Some(0), "{}", host.log());
    }
}

#[test]
fn systemd_accepts_the_unit_file() {
    let verify = |path: &Path| {
        output_within(Command::new("systemd-analyze").arg("verify").arg(path), Duration::from_secs(30))
    };
    // `systemd-analyze` checks that the binary exists, and it is not installed here.
    let dir = std::env::temp_dir().join("ovt-unit");
    fs::create_dir_all(&dir).expect("created");
    let (good, bad) = (dir.join("overlay.service"), dir.join("overlay-bad.service"));
    let text =
        fs::read_to_string(unit()).expect("the unit file").replace("/usr/local/bin/overlay", "/bin/true");
    fs::write(&good, &text).expect("written");
    // The check includes the units that this one wants.
    for name in ["overlay-dns.path", "overlay-dns.service"] {
        let text = fs::read_to_string(unit().with_file_name(name)).expect("the unit file");
        fs::write(dir.join(name), text.replace("/usr/local/bin/overlay", "/bin/true")).expect("written");
    }
    fs::write(&bad, text.replace("WatchdogSec=", "WatchdogSecs=")).expect("written");
    match verify(&good) {
        Ok(output) => {
            let stderr_of =
                |output: &std::process::Output| String::from_utf8_lossy(&output.stderr).into_owned();
            assert_eq!((output.status.code(), stderr_of(&output)), (Some(0), String::new()));
            let output = verify(&bad).expect("it ran before");
            assert!(stderr_of(&output).contains("WatchdogSecs"), "{}", stderr_of(&output));
        }
        Err(error) => skip("service::systemd_accepts_the_unit_file", &format!("{error:#}")),
    }
    fs::remove_dir_all(&dir).expect("removed");
}
