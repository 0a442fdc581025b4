//! API responses from an agent, as the CLI renders them.

use overlay_user::decoders::{SCREENS, plain};

use crate::Decoder;

/// Input: one byte that selects the screen, then a response body.
pub(crate) const RESPONSES: Decoder = Decoder {
    name: "answers",
    max_len: 2048,
    dictionary: &[
        "\"state\"",
        "\"name\"",
        "\"vteps\"",
        "\"problems\"",
        "\"programs\"",
        "\"audit\"",
        "\"last\"",
        "\"source\"",
        "\"counts\"",
        "null",
        "18446744073709551615",
        "4294967295",
        "\\u001b",
        "\\u202e",
        "\\n",
        "\\ud83d\\ude00",
    ],
    seeds: || {
        let seed = |(screen, body): (&str, &str)| {
            let number = SCREENS.iter().position(|(name, _)| *name == screen).expect("a screen");
            [&[number as u8], body.as_bytes()].concat()
        };
        // Mutations preserve the length of a number, so add a seed with the longest one.
        let extremes = BODIES.map(|(screen, body)| (screen, body.replace("100", &u64::MAX.to_string())));
        BODIES.into_iter().map(seed).chain([seed((extremes[0].0, &extremes[0].1))]).collect()
    },
    read,
};

const BODIES: [(&str, &str); 7] = [
    (
        "status",
        r#"{"state":"healthy","node":{"name":"h1","vtep":"10.88.0.1","vteps":["10.88.0.1"],"underlay":"eth0","mtu":1450},"problems":[{"code":"c","message":"m","fix":"f"}],"programs":[{"name":"from_container","id":7,"device":"ova","hook":"tcx ingress"}],"forwarded":{"to_local":3},"audit":{"runs":1,"repaired":0,"last":100,"by_kind":{"fdb":2},"recent":[{"at":1,"kind":"fdb","what":"w"}]},"source":{"engine":"file","ok":false,"error":"e","line":1,"column":2},"counts":{"nodes":1,"networks":1,"endpoints":1,"ports":1},"version":"0.1.0","abi":6}"#,
    ),
    ("networks", r#"[{"name":"blue","vni":42,"subnets":["10.1.0.0/24"],"mtu":1450,"encrypted":false}]"#),
    (
        "endpoints",
        r#"[{"id":"blue.02420a010001","network":"blue","node":"h1","ifname":"eth0","mac":"02:42:0a:01:00:01","ips":["10.1.0.1/24"],"name":"web","local":true,"state":"ready"}]"#,
    ),
    ("nodes", r#"[{"name":"h1","vtep":"10.88.0.1","vteps":["10.88.0.1"],"kind":"agent","state":"self"}]"#),
    ("drops", r#"[{"reason":"spoofed_ip","network":"blue","count":3}]"#),
    (
        "services",
        r#"[{"id":"blue.web","network":"blue","name":"web","vips":["10.1.0.100"],"ports":[{"protocol":"tcp","port":80,"target":8080}],"label":"web","tasks":[{"ip":"10.1.0.1","endpoint":"blue.02420a010001","node":"h1","state":"ready","flows":100}]}]"#,
    ),
    ("neigh", r#"[{"network":"blue","vni":42,"ip":"10.1.0.1","mac":"02:42:0a:01:00:01"}]"#),
];

fn read(input: &[u8]) -> bool {
    let Some((number, body)) = input.split_first() else { return false };
    let (name, screen) = SCREENS[usize::from(*number) % SCREENS.len()];
    let Some(shown) = screen(body) else { return false };
    // No agent response may inject terminal control sequences.
    for line in shown.lines() {
        assert_eq!(plain(line), line, "{name}");
    }
    true
}
