//! The server of `overlay ui`. The tier `browser` tests the page.

use std::{
    io::{self, Write as _},
    net::{TcpListener, TcpStream, UdpSocket},
};

use overlay_lab::{ui, wait_for};
use overlay_tests::support::container;

use crate::site::{ROUTED, TIMEOUT, fleet, wait_reaches};

#[test]
fn the_page_needs_its_token_host_and_origin_and_shows_other_nodes() {
    let fleet = fleet("ui", ROUTED, &[(0, "web"), (1, "app"), (1, "db")]);
    let (_ui, address) = ui::start(&mut fleet.lab.hosts[0].overlay()).expect("started");
    let (host, path) = address.trim_start_matches("http://").split_once('/').expect("a path");
    let request = |line: &str, headers: &str| {
        let mut stream =
            fleet.lab.hosts[0].netns.enter(|| TcpStream::connect(host)).expect("entered").expect("connected");
        stream.set_read_timeout(Some(overlay_lab::hang_timeout(TIMEOUT))).expect("set");
        write!(stream, "{line} HTTP/1.1\r\n{headers}\r\n\r\n").expect("sent");
        io::read_to_string(stream).expect("a response")
    };
    let (get, own) = (format!("GET /{path}"), format!("Host: {host}"));
    for (line, headers, status) in [
        (get.as_str(), own.as_str(), "200"),
        (&get, "Host: localhost:8000\r\nOrigin: http://localhost:8000", "200"),
        ("GET /", &own, "403"),
        (&format!("GET /0{path}"), &own, "403"),
        (&get, "Host: example.com", "403"),
        (&get, &format!("{own}\r\nOrigin: http://example.com"), "403"),
        (&format!("POST /{path}"), &own, "405"),
    ] {
        assert_eq!(&request(line, headers)[9..12], status, "{line} {headers}");
    }
    wait_for("the other node's flow and its path are shown", TIMEOUT, || {
        wait_reaches(&fleet, "app", "db");
        let page = request(&get, &own);
        page.contains("app to db: allowed") && page.matches("<td class=\"good\">").count() == 2
    });

    let db = container(&fleet.lab, "db");
    let connect = |from: &str, family: usize, port: u16| {
        let connect = || TcpStream::connect((db.ips[family], port));
        container(&fleet.lab, from).netns.enter(connect).expect("entered")
    };
    let shows = |texts: &[&str]| {
        wait_for(&format!("the page shows {texts:?}"), TIMEOUT, || {
            let page = request(&get, &own);
            texts.iter().all(|text| page.contains(text))
        });
    };
    for (from, family) in [("web", 0), ("app", 1)] {
        connect(from, family, 81).expect_err("the port is closed");
        let client = container(&fleet.lab, from);
        let send = || UdpSocket::bind((client.ips[family], 0))?.send_to(b"", (db.ips[family], 82));
        client.netns.enter(send).expect("entered").expect("sent");
    }
    shows(&[
        "web to db: refused, 81/tcp, 82/udp",
        "app to db: refused, 81/tcp, 82/udp",
        "td class=\"refused",
    ]);
    let listener = db.netns.enter(|| TcpListener::bind((db.ips[0], 81))).expect("entered").expect("bound");
    let _client = connect("web", 0, 81).expect("the port is open");
    // This resets the established connection, which is no refusal.
    drop(listener);
    connect("web", 0, 83).expect_err("the port is closed");
    shows(&["web to db: allowed", "web to db: refused, 82/udp, 83/tcp"]);
}
