//! The cases that CI runs.

use super::{Case, EMPTY, stacks};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "stack_with_two_tiers",
        commands: &["h1 {deploy0}"],
        stacks: &[stacks::TIERS],
        containers: 4,
        names: &["proxy", "tasks.app", "database"],
        ..EMPTY
    },
    Case {
        name: "two_subnets_and_options",
        commands: &[
            "h1 {network} --subnet 10.{n}.0.0/24 --subnet 10.{n}.1.0/24 -o com.docker.network.driver.mtu=1400 -o io.example.tier=gold @n",
            "h1 {run} --name @a --network @n --ip 10.{n}.0.10 web:test",
            "h2 {run} --name @b --network @n --ip 10.{n}.1.10 web:test",
            "h1 {run} --name @c --network @n --ip 10.{n}.1.11 web:test",
        ],
        containers: 3,
        names: &["@a", "@b"],
        ..EMPTY
    },
];
