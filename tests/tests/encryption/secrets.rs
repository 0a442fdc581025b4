//! A node's private key appears only in its key file.

use std::fs;

use data_encoding::{BASE64, HEXLOWER};
use overlay_lab::{Host, Lab};

/// Everything that a host exposes: command output, the log, and the agent's command line and environment.
fn exposed_bytes(host: &Host) -> Vec<u8> {
    let outputs = [&["status"][..], &["key", "status"], &["key", "show"], &["node", "list"], &["events"]];
    let outputs = outputs.map(|words| host.query(words).expect("a reply").to_string());
    let process = |file| {
        let pid = host.agent_pid().expect("an agent");
        fs::read(format!("/proc/{pid}/{file}")).expect("its process")
    };
    [host.log().into_bytes(), outputs.concat().into_bytes(), process("cmdline"), process("environ")].concat()
}

pub(crate) fn private_key_is_not_exposed(lab: &Lab) {
    for host in &lab.hosts {
        let text = fs::read_to_string(host.state_dir().join("wireguard.key")).expect("the key");
        let bytes = BASE64.decode(text.trim().as_bytes()).expect("a key");
        let (exposed, public) = (exposed_bytes(host), host.public_key().expect("a key"));
        let is_exposed = |key: &[u8]| exposed.windows(key.len()).any(|found| found == key);
        assert!(is_exposed(public.as_bytes()), "control: the public key is shown");
        for key in [text.trim().as_bytes(), &bytes, HEXLOWER.encode(&bytes).as_bytes()] {
            assert!(!is_exposed(key), "{} exposes its private key", host.name);
        }
    }
}
