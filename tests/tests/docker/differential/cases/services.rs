//! Services and stacks.

use super::{Case, EMPTY, stacks};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "scale_up_and_down",
        commands: &[
            "h1 {network} @n",
            "h1 {service} --name @web --network @n web:test",
            // Swarm does not retry the removal of a task that changes at that moment (swarmkit `setTasksDesiredState`).
            "h1? service update --quiet --replicas 5 @web",
            "h1? service scale --detach @web=2",
            "h2 {run} --name @a --network @n web:test",
        ],
        containers: 3,
        names: &["@web", "tasks.@web"],
        ..EMPTY
    },
    Case {
        name: "rolling_update",
        commands: &[
            "h1 {network} @n",
            "h1 {service} --name @web --network @n --replicas 2 web:test",
            "h2 {run} --name @a --network @n web:test",
            "h1? service update --quiet --update-monitor 500ms --update-order start-first --env-add V=2 @web",
        ],
        containers: 3,
        names: &["@web", "tasks.@web"],
        ..EMPTY
    },
    Case {
        name: "service_changes_networks",
        commands: &[
            "h1 {network} @n",
            "h1 {network} @m",
            "h1 {service} --name @web --network @n web:test",
            "h1 {run} --name @a --network @n web:test",
            "h2 {run} --name @b --network @m web:test",
            "h1? service update --quiet --update-monitor 500ms --network-add @m --network-rm @n @web",
        ],
        containers: 3,
        names: &["@web"],
        ..EMPTY
    },
    Case {
        name: "service_created_again",
        commands: &[
            "h1 {network} @n",
            "h1 {service} --name @web --network @n --replicas 2 web:test",
            "h2 {run} --name @a --network @n web:test",
            "h1 service rm @web",
            "h1 {service} --name @web --network @n web:test",
        ],
        containers: 2,
        names: &["@web"],
        ..EMPTY
    },
    Case {
        name: "dnsrr_with_an_alias",
        commands: &[
            "h1 {network} @n",
            "h1 {service} --name @web --network name=@n,alias=www --endpoint-mode dnsrr --mode global web:test",
        ],
        containers: 2,
        names: &["@web", "www"],
        ..EMPTY
    },
    Case {
        name: "health_check",
        commands: &[
            "h1 {network} @n",
            "h1 {service} --name @web --network @n --mode global --health-cmd true --health-interval 2s web:test",
        ],
        containers: 2,
        names: &["@web", "tasks.@web"],
        ..EMPTY
    },
    Case {
        name: "host_mode_port",
        commands: &[
            "h1 {network} @n",
            "h1 {service} --name @web --network @n --mode global --publish mode=host,published=8{n},target=80 web:test",
        ],
        containers: 2,
        ports: &["8{n}"],
        ..EMPTY
    },
    Case {
        name: "services_with_and_without_egress",
        commands: &[
            "h1 {network} @n",
            "h1 {network} -o egress @m",
            "h1 {service} --name @one --network @n --network @m --mode global --publish mode=host,published=8{n},target=80 web:test",
            "h1 {service} --name @two --network @m --network @n --mode global --publish mode=host,published=9{n},target=80 web:test",
        ],
        containers: 4,
        ports: &["8{n}", "9{n}"],
        ..EMPTY
    },
    Case {
        name: "health_check_fails",
        commands: &[
            "h1 {network} @n",
            "h1 {service} --name @web --network @n --replicas 2 --health-cmd true --health-interval 1s web:test",
            "h1 {service} --name @sick --network @n --health-cmd false --health-interval 1s --restart-condition none web:test",
        ],
        containers: 2,
        names: &["@web", "tasks.@web"],
        ..EMPTY
    },
    Case {
        name: "stack_with_driver_options",
        commands: &["h1 {deploy0}"],
        stacks: &[stacks::OPTIONS],
        containers: 2,
        names: &["web"],
        ..EMPTY
    },
    Case {
        name: "stack_is_changed",
        commands: &["h1 {deploy0}", "h1? {deploy1}"],
        stacks: &[stacks::TIERS, stacks::OPTIONS],
        containers: 2,
        names: &["web"],
        ..EMPTY
    },
    Case {
        name: "stack_on_an_external_network",
        commands: &["h1 {network} @n", "h1 {deploy0}", "h2 {run} --name @a --network @n web:test"],
        stacks: &[stacks::EXTERNAL],
        containers: 3,
        names: &["web", "@s_web"],
        ..EMPTY
    },
];
