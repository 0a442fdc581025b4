//! No other user of a host can learn the cluster key from the way that it joins.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use anyhow::Result;
use overlay_lab::{Host, Process, run, until};
use overlay_tests::fleet::Fleet;

use crate::site::{TIMEOUT, assert_refused};

/// Runs a script in the host's directory, with the usual umask.
fn sh(host: &Host, script: &str) -> Result<String> {
    let script = format!("umask 022; overlay() {{ \"$0\" \"$@\"; }}; {script}");
    let mut command = host.netns.command("sh");
    run(command.args(["-ec", &script]).arg(&host.overlay).envs(host.environment()).current_dir(&host.dir))
}

fn is_private(path: &Path) -> bool {
    fs::metadata(path).expect("a file").permissions().mode() & 0o777 == 0o600
}

#[test]
fn a_token_goes_from_a_private_file_to_the_state_directory() -> Result<()> {
    let mut fleet = Fleet::unstarted("secret", 2);
    let [first, second] = &mut fleet.lab.hosts[..] else { panic!("two hosts") };
    sh(
        first,
        "overlay cluster init > token; overlay cluster token -o json > json; overlay --version > version",
    )?;
    assert!(is_private(&first.dir.join("token")) && is_private(&first.dir.join("json")));
    assert!(!is_private(&first.dir.join("version")), "the control");
    let token = fs::read_to_string(first.dir.join("token"))?.trim().to_owned();

    // The underlay alone does not select the engine `file`.
    fs::write(second.config(), "[node]\nname = \"h2\"\nunderlay = \"eth0\"\n")?;
    for (file, reason) in [
        ("/dev/null", "is empty"),
        ("/dev/zero", "too long"),
        ("/none", "cannot open /none"),
        ("/proc/version", "token"),
        (&token, "other users can see"),
    ] {
        assert_refused(second, &format!("cluster join {file}"), reason);
        assert!(!second.state_dir().join("keyring.json").exists(), "{file}");
    }
    let utf16: Vec<u8> = format!("\u{feff}{token}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(second.dir.join("copy"), utf16)?;
    assert!(sh(second, "chmod 644 copy; overlay cluster join copy 2>&1")?.contains("other users may read"));
    assert!(!sh(second, "cat ../h1/token | overlay cluster join 2>&1")?.contains("other users"));
    first.start_agent()?;
    second.start_agent()?;

    sh(first, "overlay cluster key install > key")?;
    assert!(is_private(&first.dir.join("key")));
    sh(second, "overlay cluster key install - < ../h1/key")?;
    for name in ["keyring.json", "keyring.json.bak", "wireguard.key"] {
        assert!(is_private(&second.state_dir().join(name)), "{name}");
    }
    assert!(!second.log().contains(&token));
    fleet.wait_connected();
    Ok(())
}

#[test]
fn the_agent_keeps_no_token_in_its_command_line_or_environment() -> Result<()> {
    let fleet = Fleet::unstarted("cmdline", 1);
    let host = &fleet.lab.hosts[0];
    let token = sh(host, "overlay cluster init")?.trim().to_owned();
    for arguments in [&["--join", &token][..], &[&format!("--join={token}")], &[]] {
        let mut command = host.overlay();
        command.arg("agent").args(arguments).env("OVERLAY_JOIN", &token);
        let agent = Process::spawn(command.stderr(fs::File::create(host.log_file())?))?;
        until("the agent responds", TIMEOUT, || host.status())?;
        for (file, control) in [("cmdline", "agent"), ("environ", "OVERLAY_RUN_DIR"), ("comm", "overlay")] {
            let text = fs::read_to_string(format!("/proc/{}/{file}", agent.id()))?;
            assert!(text.contains(control) && !text.contains(&token), "{file} with {arguments:?}");
        }
    }
    Ok(())
}
