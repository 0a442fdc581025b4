//! Options of networks.

use super::{Case, Difference, EMPTY, without_encryption};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "ipv6_without_a_subnet",
        commands: &[
            "h1 {network} --ipv6 @n",
            "h1 {run} --name @a --network @n web:test",
            "h2 {run} --name @b --network @n web:test",
            "h1 {run} --name @c --network @n web:test",
        ],
        containers: 3,
        names: &["@b"],
        ..EMPTY
    },
    Case {
        name: "ipv6_with_a_subnet",
        commands: &["h1 {network} --ipv6 --subnet 10.{n}.0.0/24 --subnet fd00:{n}::/64 @n"],
        ..EMPTY
    },
    Case {
        name: "encrypted_with_any_value",
        commands: &["h1 {network} -o encrypted=yes @n", "h1 {network} -o encrypted @m"],
        ..EMPTY
    },
    Case {
        name: "encrypted_traffic",
        commands: &[
            "h1 {network} -o encrypted=yes @n",
            "h1 {run} --name @a --network @n web:test",
            "h2 {run} --name @b --network @n web:test",
        ],
        containers: 2,
        names: &["@b"],
        differences: &[Difference { row: "MTU with `-o encrypted`", fact: "MTU of", ours: "1390" }],
        unsupported: without_encryption,
        ..EMPTY
    },
    Case {
        name: "internal",
        commands: &[
            "h1 {network} --internal @n",
            "h1 {run} --name @a --network @n web:test",
            "h2 {run} --name @b --network @n web:test",
        ],
        containers: 2,
        names: &["@a"],
        ..EMPTY
    },
    Case {
        name: "range_and_gateway",
        commands: &[
            "h1 {network} --subnet 10.{n}.0.0/24 --ip-range 10.{n}.0.128/25 --gateway 10.{n}.0.254 @n",
            "h1 {run} --name @a --network @n web:test",
            "h2 {run} --name @b --network @n web:test",
        ],
        containers: 2,
        names: &["@a"],
        ..EMPTY
    },
    Case {
        name: "chosen_vnis",
        commands: &[
            "h1 {network} --subnet 10.{n}.0.0/24 --subnet 10.{n}.1.0/24 -o com.docker.network.driver.overlay.vxlanid_list=7{n},8{n} @n",
            "h1 {run} --name @a --network @n --ip 10.{n}.0.10 web:test",
            "h2 {run} --name @b --network @n --ip 10.{n}.1.10 web:test",
        ],
        containers: 2,
        ..EMPTY
    },
    Case {
        name: "default_mtu_and_dsr",
        commands: &[
            "h1 {network} -o com.docker.network.driver.mtu=0 @n",
            "h1 {network} -o com.docker.network.driver.mtu=1500 -o dsr @m",
            "h1 {run} --name @a --network @n web:test",
            "h2 {run} --name @b --network @n web:test",
            "h1 network connect @m @a",
            "h2 network connect @m @b",
        ],
        containers: 2,
        ..EMPTY
    },
    Case {
        name: "mtu_above_the_underlays",
        commands: &[
            "h1 {network} -o com.docker.network.driver.mtu=9000 @n",
            "h1 {run} --name @a --network @n web:test",
            "h1 {run} --name @b --network @n web:test",
        ],
        containers: 2,
        differences: &[
            Difference { row: "MTU option above the underlay's", fact: "MTU of", ours: "1450" },
            Difference { row: "MTU option above the underlay's", fact: "status", ours: "mtu_too_large" },
        ],
        ..EMPTY
    },
    Case {
        name: "unknown_option",
        commands: &["h1 {network} -o colour=red @n"],
        differences: &[
            Difference {
                row: "Unknown option without a namespace",
                fact: "network n",
                ours: "not allocated",
            },
            Difference { row: "Unknown option without a namespace", fact: "status", ours: "network_refused" },
        ],
        ..EMPTY
    },
    Case {
        name: "network_created_again",
        commands: &[
            "h1 {network} --subnet 10.{n}.0.0/24 @n",
            "h2 {run} --name @a --network @n web:test",
            "h2 rm --force @a",
            "h1? network rm @n",
            "h1? {network} --subnet 10.{n}.0.0/24 @n",
            "h2? run --rm --network @n busybox:test true",
            "h1 {run} --name @a --network @n web:test",
            "h2 {run} --name @b --network @n web:test",
        ],
        containers: 2,
        names: &["@b"],
        ..EMPTY
    },
    Case {
        name: "refusals",
        commands: &[
            "h1 {network} --subnet 10.{n}.0.0/24 @n",
            "h1! {network} @n",
            "h1 network create --driver {driver} @closed",
            "h1! run --rm --network @closed busybox:test true",
            "h1 {run} --name @a --network @n --ip 10.{n}.0.10 web:test",
            "h2 {run} --name @b --network @n web:test",
            "h1! network rm @n",
            "h1! network connect @n @a",
            "h2! run --rm --network @n --ip 10.{n}.0.10 busybox:test true",
        ],
        containers: 2,
        names: &["@a"],
        ..EMPTY
    },
];
