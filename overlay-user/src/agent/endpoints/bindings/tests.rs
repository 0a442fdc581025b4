use overlay_model::cluster::Protocol;

use super::*;

fn binding() -> Binding {
    let port = EndpointPort { protocol: Protocol::Tcp, address: None, port: 8080, target: 80 };
    let (netns, ifname, host_ifname) = ("/run/netns/a".into(), "eth0".into(), "ovabc".into());
    Binding {
        netns,
        ifname,
        host_ifname,
        ports: vec![port],
        attachment: None,
        origin: None,
        published_only: false,
    }
}

#[test]
fn bindings_survive_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let id: EndpointId = "blue.02420a010001".parse().expect("an id");
    let mut bindings = Bindings::open(dir.path());
    bindings.insert(id.clone(), binding()).expect("written");
    assert_eq!(Bindings::open(dir.path()).get(&id), Some(&binding()));
    let before = bindings.set_ports(&id, Vec::new()).expect("written");
    assert_eq!(before, binding().ports);
    assert_eq!(Bindings::open(dir.path()).get(&id).expect("there").ports, []);
    let text = fs::read_to_string(dir.path().join("bindings.json")).expect("read");
    assert!(!text.contains("ports"), "as an earlier version wrote it: {text}");
    bindings.remove(&id).expect("was there");
    assert_eq!(Bindings::open(dir.path()).iter().count(), 0);
}

#[test]
fn an_attachment_is_kept_where_earlier_versions_ignore_it() {
    let attachment = Attachment { config: "pods".into(), container: "c1".into(), ifname: "eth0".into() };
    let of = |binding| ById::from([("blue.02420a010001".parse().expect("an id"), binding)]);
    let attached = of(Binding { attachment: Some(attachment), ..binding() });
    let text = String::from_utf8(text(&attached).expect("written")).expect("UTF-8");
    assert_eq!(read(text.as_bytes()), Some((VERSION, attached)));
    assert_eq!(read(text.replace("attachments", "unknown").as_bytes()), Some((VERSION, of(binding()))));
    assert_eq!(read(text.replace("pods", "pots").as_bytes()), None);
}

#[test]
fn an_unreadable_file_is_set_aside() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("bindings.json"), b"{\"version\": 1, \"bindi").expect("written");
    assert_eq!(Bindings::open(dir.path()).iter().count(), 0);
    assert!(dir.path().join("bindings.json.unreadable-1").exists());
}

#[test]
fn a_truncated_or_corrupt_file_is_rejected() {
    let dir = tempfile::tempdir().expect("a directory");
    let id: EndpointId = "blue.02420a010001".parse().expect("an id");
    Bindings::open(dir.path()).insert(id.clone(), binding()).expect("written");
    let text = fs::read(dir.path().join("bindings.json")).expect("read");
    assert!(read(&text).is_some_and(|(_, found)| found.contains_key(&id)), "the control");
    for length in 0..text.len() {
        assert_eq!(read(&text[..length]), None, "{length} bytes");
    }
    for index in 0..text.len() {
        let mut altered = text.clone();
        altered[index] ^= 1;
        // A flipped bit may leave the meaning intact, as in whitespace. It may also turn a key into an
        // unknown one, which is ignored like the keys of newer versions.
        let is_original =
            |found: &Binding| *found == binding() || *found == Binding { ports: Vec::new(), ..binding() };
        assert!(
            read(&altered).is_none_or(|(_, found)| found.get(&id).is_some_and(is_original)),
            "byte {index}"
        );
    }
}

#[test]
fn an_unusable_directory_is_an_error_until_a_retry_succeeds() {
    let dir = tempfile::tempdir().expect("a directory");
    let state = dir.path().join("state");
    fs::write(&state, "a file").expect("written");
    let mut bindings = Bindings::open(&state);
    assert!(bindings.error().is_some_and(|error| error.contains("cannot save state")));
    bindings.retry();
    assert!(bindings.error().is_some());
    fs::remove_file(&state).expect("removed");
    bindings.retry();
    assert_eq!(bindings.error(), None);
    assert!(state.join("bindings.json").exists());
}

#[test]
fn version_1_is_read() {
    let text = r#"{"version":1,"bindings":{"blue.02420a010001":{"netns":"/run/netns/a","ifname":"eth0","host_ifname":"ovabc"}}}"#;
    assert_eq!(read(text.as_bytes()).map(|(version, found)| (version, found.len())), Some((1, 1)));
    assert_eq!(read(text.replace(":1,", ":3,").as_bytes()), None, "a newer version is rejected");
}

#[test]
fn a_failed_write_leaves_no_binding() {
    let dir = tempfile::tempdir().expect("a directory");
    let state = dir.path().join("state");
    let mut bindings = Bindings::open(&state);
    fs::remove_dir(&state).expect("removed");
    fs::write(&state, "a file").expect("written");
    let id: EndpointId = "blue.02420a010001".parse().expect("an id");
    bindings.insert(id.clone(), binding()).expect_err("there is no directory");
    assert_eq!(bindings.get(&id), None);
}
