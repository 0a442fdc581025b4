//! Reads projects from a temporary directory.

use std::fmt::Write as _;

use proptest::prelude::*;
use rustix::fs::{CWD, Mode, mkfifoat};
use tempfile::TempDir;

use super::*;

const PLAIN: &str = "# Café\nservices:\n  web:\n    links:\n      - db:mysql\n";

fn write(files: &[(&str, &[u8])]) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    fs::create_dir(dir.path().join("sub")).expect("a directory");
    mkfifoat(CWD, dir.path().join("fifo"), Mode::RUSR).expect("a FIFO");
    for (name, bytes) in files {
        fs::write(dir.path().join(name), bytes).expect("a file");
    }
    dir
}

/// Writes the files, and reads those that `label` names.
fn read(label: &str, files: &[(&str, &[u8])]) -> Project {
    Project::read(label, write(files).path())
}

/// Reads a large `a.yaml`, which may include `b.yaml`. A debug build on a busy machine could miss the deadline.
fn read_without_deadline(text: &str) -> Project {
    let (dir, mut reader) =
        (write(&[("a.yaml", text.as_bytes()), ("b.yaml", PLAIN.as_bytes())]), Reader::default());
    reader.add_file(&dir.path().join("a.yaml"), dir.path());
    reader.project
}

fn read_one(bytes: impl AsRef<[u8]>) -> Project {
    read("a.yaml", &[("a.yaml", bytes.as_ref())])
}

/// The links of `web`, or the fault.
fn links(project: &Project) -> Result<String, Fault> {
    project.fault("web").map_or_else(|| Ok(project.links("web").cloned().collect::<Vec<_>>().join(" ")), Err)
}

#[test]
fn each_way_to_write_a_link_is_found() {
    let many_aliases = (0..200).fold(format!("x-base: &base {{ image: a }}\n{PLAIN}"), |mut text, number| {
        writeln!(text, "  s{number}: {{ <<: *base }}").expect("a string");
        text
    });
    for text in [
        PLAIN,
        &many_aliases,
        "---\nversion: 3.8\nx-a: &a { links: ['db:mysql'] }\nservices: { web: { <<: [*a], restart: no }, db: }",
        "services: { web: { links: !override ['db:mysql'], ports: !reset [] }, db: !reset null }",
        "services: { web: { extends: base }, base: { links: ['db:mysql'] } }",
        "services: { web: { extends: { service: base } }, base: { links: ['db:mysql'] } }",
        "services: { web: { extends: { file: sub/b.yaml, service: first } } }",
        "include: [sub/plain.yaml]",
        "include: [{ path: sub/plain.yaml, env_file: .env }]",
        "include: [{ path: [sub/b.yaml, sub/plain.yaml] }]",
    ] {
        let others: [(_, &[u8]); 3] = [
            ("sub/b.yaml", b"services: { first: { extends: { file: plain.yaml, service: web } } }"),
            ("sub/plain.yaml", PLAIN.as_bytes()),
            ("empty.yaml", b"# Nothing runs elsewhere.\n"),
        ];
        let project = read("a.yaml,empty.yaml", &[&[("a.yaml", text.as_bytes())], &others[..]].concat());
        assert_eq!(links(&project).as_deref(), Ok("db:mysql"), "{text}");
    }
}

#[test]
fn each_key_can_be_reset_and_overridden() {
    for (path, value) in [
        ("include", "[]"),
        ("volumes", "{}"),
        ("volumes.data", "{ driver: local }"),
        ("volumes.data.driver", "local"),
        ("volumes.data.driver_opts", "{ type: nfs }"),
        ("services", "{}"),
        ("services.db", "{ image: a }"),
        ("services.db.links", "[web]"),
        ("services.db.ports", "[80, '8080:80', { target: 80, published: 81 }]"),
        ("services.db.volumes", "['data:/a', { source: data, target: /b }]"),
        ("services.db.env_file", "[a.env, { path: b.env, required: false }]"),
        ("services.db.extends", "web"),
        ("services.db.extends", "{ service: web }"),
    ] {
        let fault = |tagged: &str| {
            let text = path.rsplit('.').fold(tagged.to_owned(), |inner, key| format!("{{ {key}: {inner} }}"));
            read("a.yaml,b.yaml", &[("a.yaml", PLAIN.as_bytes()), ("b.yaml", text.as_bytes())]).fault("web")
        };
        for tagged in
            ["!reset", "!reset ~", "!reset null", &format!("!reset {value}"), &format!("!override {value}")]
        {
            assert_eq!(fault(tagged), None, "{path}: {tagged}");
        }
        assert!(fault("!reset [").is_some(), "control: {path}");
    }
}

#[test]
fn other_encodings_and_line_ends_read_the_same() {
    let marked = format!("\u{feff}{}", PLAIN.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
    for bytes in [marked.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        assert_eq!(links(&read_one(bytes)).as_deref(), Ok("db:mysql"));
    }
}

#[test]
fn each_way_to_publish_a_port_is_found() {
    for (port, is_published) in [
        ("8080:80", true),
        ("'127.0.0.1:8080:80/tcp'", true),
        ("'[::1]:8080:80'", true),
        ("'${PORT:-8080}:80'", true),
        ("{ target: 80, published: 8080 }", true),
        ("{ target: 80, published: '8080' }", true),
        ("8080", false),
        ("80:8080", false),
        ("{ target: 8080 }", false),
    ] {
        let project = read_one(format!("services:\n  web:\n    ports:\n      - {port}\n"));
        assert_eq!((project.publisher(8080).is_some(), project.fault("web")), (is_published, None), "{port}");
    }
}

#[test]
fn only_a_local_mount_with_data_and_a_writer_is_shared() {
    for (own, other, is_shared) in [
        ("assets:/a", "assets:/b:ro", true),
        ("assets:/a:z,ro", "{ type: volume, source: assets, target: /b }", true),
        ("my.data:/a", "my.data:/a", true),
        ("./media:/a", "./media:/b", true),
        ("'${MEDIA:-/srv/media}:/a'", "'${MEDIA:-/srv/media}:/b'", true),
        ("assets:/a:ro", "{ source: assets, target: /b, read_only: true }", false),
        ("assets:/a", "logs:/a", false),
        ("nfs:/a", "nfs:/a", false),
        ("plugin:/a", "plugin:/a", false),
        ("/anonymous", "/anonymous", false),
        ("{ type: tmpfs, target: /a }", "{ type: tmpfs, target: /a }", false),
        (".:/app", ".:/app", false),
        ("./app.conf:/a", "./app.conf:/a", false),
        ("/etc/localtime:/a", "/etc/localtime:/a", false),
    ] {
        let project = read_one(format!(
            "services:\n  web:\n    volumes:\n      - {own}\n  db:\n    volumes:\n      - {other}
volumes: {{ assets: {{ driver: local }}, logs: null, nfs: {{ driver_opts: {{ type: nfs }} }}, plugin: {{ driver: rclone }} }}"
        ));
        assert_eq!(project.fault("web"), None);
        assert_eq!(project.shared_mounts("web").any(|(_, name)| name == "db"), is_shared, "{own} {other}");
    }
}

#[test]
fn each_place_for_a_setting_may_expect_dockers_range() {
    let expects = |setting: &[u8], service: &str, file: &str| {
        let text = format!("services: {{ web: {service} }}\n");
        let own =
            if file == "a.yaml" { [text.as_bytes(), b"x-trusted: ", setting].concat() } else { text.into() };
        let dir = write(&[(file, setting), ("a.yaml", &own)]);
        Addresses::of([("a.yaml", dir.path())].into_iter()).expects_dockers_range
    };
    for (service, file) in [
        ("{}", "a.yaml"),
        ("{}", ".env"),
        ("{ env_file: sub/app.env }", "sub/app.env"),
        ("{ env_file: [missing.env, { path: app.env }] }", "app.env"),
        ("{ volumes: ['./fifo:/fifo', './sub:/sub', './nginx.conf:/etc/nginx.conf:ro'] }", "nginx.conf"),
    ] {
        for (setting, is_expected) in [
            ("trusted 172.16.0.0/12;", true),
            ("PROXY=172.16.0.1/12 192.168.0.1/16", true),
            ("PROXY=172.16.0.0/12,10.0.0.0/8", false),
            ("PROXY=none # or 172.16.0.0/12", false),
            ("LAN=172.16.0.0/16", false),
        ] {
            assert_eq!(expects(setting.as_bytes(), service, file), is_expected, "{setting} in {file}");
        }
    }
    let utf16: Vec<_> = "\u{feff}PROXY=172.16.0.0/12\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(expects(&utf16, "{}", ".env") && !expects(&utf16, "{}", "unused.env"));
}

#[test]
fn each_way_to_write_a_fixed_address_is_found() {
    for (address, env) in [
        ("172.22.1.254", ""),
        ("'${DB_IP:-172.22.1.254}'", ""),
        ("'${PREFIX:-172.22.1}.254'", ""),
        ("'${PREFIX}.1.254'", ""),
        ("$DB_IP", "DB_IP=172.22.1.254\r\n"),
    ] {
        let text =
            format!("services: {{ db: {{ networks: {{ default: {{ ipv4_address: {address} }} }} }} }}");
        let dir = write(&[("a.yaml", text.as_bytes()), (".env", env.as_bytes())]);
        let found = Addresses::of([("a.yaml", dir.path())].into_iter());
        let fixed: Vec<_> = (0..=255).filter(|last| found.contains([172, 22, 1, *last].into())).collect();
        assert_eq!(fixed, [254], "{address}");
    }
}

#[test]
fn only_a_project_with_our_driver_leaves_a_service_to_other_hosts() {
    for (driver, first, second, is_left_out) in [
        ("overlay-ebpf", "scale: 2", "scale: 0", true),
        ("example/overlay-ebpf:1", "deploy: { replicas: 0 }", "deploy: {}", true),
        ("overlay-ebpf", "scale: 0", "scale: '${COUNT}'", false),
        ("overlay-ebpf", "", "deploy: !reset null", false),
        ("overlay", "", "scale: 0", false),
    ] {
        let networks = format!("networks: {{ front: null, default: {{ driver: '{driver}' }} }}");
        let [a, b] = [first, second].map(|keys| format!("services: {{ db: {{ {keys} }} }}\n{networks}"));
        let project = read("a.yaml,b.yaml", &[("a.yaml", a.as_bytes()), ("b.yaml", b.as_bytes())]);
        assert_eq!((project.fault("db"), project.leaves_out("db")), (None, is_left_out), "{a}\n{b}");
    }
}

#[test]
fn a_mounted_file_that_hangs_hides_no_link() {
    let dir = write(&[("mounts.yaml", PLAIN.as_bytes())]);
    let hang = |_: &Path| {
        loop {
            std::thread::park();
        }
    };
    Addresses::search([("mounts.yaml", dir.path())].into_iter(), hang);
    assert_eq!(links(&Project::read("mounts.yaml", dir.path())).as_deref(), Ok("db:mysql"));
}

#[test]
fn what_cannot_be_read_is_a_fault_and_the_rest_counts() {
    for file in ["missing.yaml", "-", "fifo", "sub", "/dev/zero"] {
        let project = read(&format!("{file},a.yaml"), &[("a.yaml", PLAIN.as_bytes())]);
        assert!(matches!(links(&project), Err(Fault::Unreadable(..))), "{file}");
        assert_eq!(project.links("web").count(), 1);
    }
    let project = read_one("services: { web: { links: ['db:${HOST}', 'db:mysql'] } }");
    assert_eq!((links(&project), project.links("web").count()), (Err(Fault::Variable), 1));
    assert_eq!(links(&read_one("services: { db: {} }")), Err(Fault::NoService));
    let message = links(&read_one("services: [secret")).expect_err("invalid YAML").to_string();
    assert!(message.starts_with("cannot parse") && !message.contains("secret"), "{message}");
}

#[test]
fn the_size_and_the_references_are_limited() {
    for excess in [0, 1] {
        let padding = "#".repeat(MAX_FILE_BYTES as usize - PLAIN.len() + excess);
        assert_eq!(links(&read_without_deadline(&format!("{PLAIN}{padding}"))).is_ok(), excess == 0);
        let includes = format!("include: [{}]", "b.yaml,".repeat(MAX_REFERENCES + excess));
        let project = read_without_deadline(&includes);
        assert_eq!(project.fault("web"), (excess == 1).then_some(Fault::TooManyReferences));
    }
    for cycle in ["include: [a.yaml, a.yaml]", "services: { web: { extends: web } }"] {
        assert_eq!(links(&read_one(cycle)), Err(Fault::TooManyReferences));
    }
}

proptest! {
    #[test]
    fn a_damaged_file_has_no_other_service(at in 0..PLAIN.len(), byte: u8) {
        let mut bytes = PLAIN.as_bytes().to_vec();
        bytes[at] = byte;
        prop_assert!(Document::parse(&bytes).is_none_or(|it| it.service("db").is_none()));
    }
}
