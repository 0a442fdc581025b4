//! A lab whose containers connect to each other, and the page that shows them.

use std::{
    net::{TcpListener, TcpStream},
    time::Duration,
};

use overlay_lab::{run, wait_for};
use overlay_tests::{
    fleet::{BLUE, Fleet, v4},
    support::container,
};

use crate::{TIMEOUT, driver::Browser};

/// Each stack's connections: client, server and port. A name with `_` is in another stack.
pub(crate) type Stacks = &'static [(&'static str, &'static str)];

/// Its edges skip columns, run backwards and leave their group. Its long names differ in the middle or at the end.
pub(crate) const EIGHT_SERVICES: Stacks = &[(
    "shop",
    "proxy web 80, proxy web 443, web orders 8080, orders web 9000, orders db 5432, web db 5432, web vendor_payments 443, \
     orders fulfilment-worker-eu-queue-1 5672, orders fulfilment-worker-us-queue-1 5672, orders fulfilment-worker-us-queue-2 5672",
)];
pub(crate) const FIFTY_SERVICES: Stacks = &[
    (
        "billing",
        "api ledger 80, api invoices 80, api tax 80, ledger db 5432, invoices db 5432, invoices pdf 80, cron ledger 80, api cards 80",
    ),
    (
        "login",
        "gateway sessions 80, gateway users 80, gateway tokens 80, sessions cache 6379, users db 5432, tokens vault 8200, users ldap 389",
    ),
    (
        "media",
        "upload queue 5672, resize queue 5672, encode queue 5672, upload store 9000, resize store 9000, encode store 9000, cdn store 9000, scan queue 5672",
    ),
    (
        "monitor",
        "grafana prometheus 9090, grafana loki 3100, prometheus alerts 9093, prometheus exporter 9100, shipper loki 3100, alerts mail 25, alerts pager 443",
    ),
    (
        "search",
        "api ranker 80, api suggest 80, ranker index 9200, suggest cache 6379, indexer index 9200, indexer queue 5672, crawler queue 5672",
    ),
    (
        "shop",
        "proxy web 80, proxy admin 80, web cart 80, web catalog 80, web orders 80, admin orders 80, cart cache 6379, catalog db 5432, orders db 5432, orders queue 5672, mailer queue 5672, web stock 80, orders billing_api 80, web login_gateway 80",
    ),
];

/// The boxes of the stacks. The map may have others, for probes that were dropped while the nodes joined.
pub(crate) const SERVICES: &str = ".service:not([href*='=other'], [href*='=blue'])";
/// The edge that the policy denies.
pub(crate) const DENIAL: &str = ".edge.dropped[href*=shop]";

fn connections(stacks: Stacks) -> Vec<(String, String, u16)> {
    let of = |stack: &str, text: &str| {
        let name = |name: &str| {
            if name.contains('_') { name.to_owned() } else { format!("{stack}_{name}") }
        };
        let words: Vec<&str> = text.split(' ').collect();
        (name(words[0]), name(words[1]), words[2].parse().expect("a port"))
    };
    stacks.iter().flat_map(|(stack, list)| list.split(", ").map(move |text| of(stack, text))).collect()
}

/// A policy denies the connections from `shop_proxy` to `shop_db`.
pub(crate) fn lab(name: &str, stacks: Stacks) -> Fleet {
    let mut fleet = Fleet::new(name, 3);
    let mut names: Vec<String> =
        connections(stacks).into_iter().flat_map(|(from, to, _)| [from, to]).collect();
    names.sort();
    names.dedup();
    for (number, name) in (1..).zip(&names) {
        fleet
            .lab
            .declare_container(usize::from(number % 3), BLUE, name, &[v4(number).into()])
            .expect("a container");
    }
    fleet.lab.bind_all().expect("bound");
    fleet.wait_agreed(&[0, 1, 2], names.len(), TIMEOUT);
    let policy = "policy add shop-db --network blue --for endpoint:shop_db --deny-from endpoint:shop_proxy";
    run(fleet.lab.hosts[0].overlay().args(policy.split(' '))).expect("added");
    fleet
}

/// Tries a connection to a port that is open meanwhile.
pub(crate) fn connect(fleet: &Fleet, from: &str, to: &str, port: u16) {
    let server = container(&fleet.lab, to);
    let to = server.ips[0];
    let _listener = server.netns.enter(|| TcpListener::bind((to, port))).expect("entered").expect("bound");
    let attempt = || TcpStream::connect_timeout(&(to, port).into(), Duration::from_millis(100));
    container(&fleet.lab, from).netns.enter(attempt).expect("entered").ok();
}

/// Connects until the page lists every connection, because its recording starts a moment after the command.
pub(crate) fn wait_drawn(fleet: &Fleet, browser: &Browser<'_>, stacks: Stacks) {
    let connections = connections(stacks);
    wait_for("all connections are shown", TIMEOUT, || {
        for (from, to, port) in &connections {
            connect(fleet, from, to, *port);
        }
        browser.count("#flows td.allowed") == connections.len()
    });
}
