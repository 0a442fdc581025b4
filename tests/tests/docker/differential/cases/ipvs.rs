//! Docker's VIPs and its routing mesh. Without IPVS, the other cases check only that our VIPs reply.

use super::{Case, EMPTY, administration, without_ipvs};

const IPVS: Case = Case { unsupported: without_ipvs, ..EMPTY };

pub(super) const CASES: &[Case] = &[
    Case {
        name: "ipvs_vips",
        commands: &[
            "h1 {network} @n",
            "h1 {network} @m",
            "h1 {service} --name @web --network @n --network @m web:test",
            "h1 {service} --name @none --network @n --replicas 0 web:test",
            "h1? service scale --detach @web=2",
            "h2 {run} --name @a --network @m web:test",
        ],
        containers: 3,
        names: &["@web", "tasks.@web"],
        ..IPVS
    },
    Case {
        name: "ipvs_routing_mesh",
        commands: &["h1 {network} @n", "h1 {service} --name @web --network @n --publish 8{n}:80 web:test"],
        containers: 1,
        ports: &["8{n}"],
        ..IPVS
    },
    Case {
        name: "ipvs_task_health",
        commands: &[
            "h1 {network} -o publish @n",
            "h1 {service} --name @web --network @n --mode global --publish 8{n}:80 --health-cmd true --health-interval 10s web:test",
            "h1 {service} --name @sick --network @n --health-cmd false --health-interval 1h web:test",
        ],
        containers: 3,
        names: &["@web", "tasks.@web"],
        ports: &["8{n}"],
        ..IPVS
    },
    Case {
        name: "ipvs_published_ports_and_a_drain",
        commands: &[
            "h1 {network} -o publish @n",
            "h1 {service} --name @web --network @n --publish 8{n}:80 web:test",
            "h1? service update --quiet --update-monitor 500ms --publish-add 9{n}:80 @web",
        ],
        containers: 1,
        ports: &["8{n}", "9{n}"],
        procedure: Some(administration::drain),
        ..IPVS
    },
];
