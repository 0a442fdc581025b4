//! config.json of the managed plugin (docs.docker.com/engine/extend/config).

use serde_json::{Value, json};

/// What an engine is told of the plugin.
pub(super) fn json() -> Value {
    json!({
        "description": "overlay: one private network for containers on different hosts, in eBPF",
        "documentation": "https://docs.docker.com/engine/extend/plugins_network/",
        "entrypoint": ["/overlay", "docker", "plugin"],
        "workdir": "/",
        "interface": { "types": ["docker.networkdriver/1.0", "docker.ipamdriver/1.0"], "socket": "overlay.sock" },
        // The devices that it makes are the host's.
        "network": { "type": "host" },
        "env": [
            {
                "name": "KEY",
                "description": "the join token of the cluster (overlay cluster token), where the managers' swarm certificates are locked",
                "settable": ["value"],
                "value": ""
            },
            {
                "name": "NAME",
                "description": "the name of this node in the cluster, where another host has the same name",
                "settable": ["value"],
                "value": ""
            },
            {
                "name": "ENCRYPTED",
                "description": "true: networks are encrypted that do not say otherwise",
                "settable": ["value"],
                "value": ""
            },
            {
                "name": "EGRESS_ALLOW",
                "description": "ports of this host that containers on egress networks may reach, like 53/udp,9100",
                "settable": ["value"],
                "value": ""
            },
            { "name": "RUST_LOG", "description": "what is logged", "settable": ["value"], "value": "info" }
        ],
        // The engine's socket, which is another file each time the engine starts; the certificates of the swarm; the file
        // system that the maps and programs are pinned in; the agent's socket and state, which are left there for the
        // host. Where the engine has them is not said to a plugin, and is found from here.
        "mounts": [{
            "name": "host",
            "description": "the host's files, among which the plugin finds its engine",
            "source": "/",
            "destination": "/host",
            "type": "bind",
            // What is mounted there later is seen too.
            "options": ["rbind", "rslave"]
        }],
        "linux": {
            // To load programs and attach them, and to make devices. Nothing else: it enters no namespace.
            "capabilities": ["CAP_BPF", "CAP_NET_ADMIN", "CAP_PERFMON"]
        }
    })
}
