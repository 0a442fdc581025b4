//! config.json of the managed plugin (docs.docker.com/engine/extend/config).

use serde_json::{Value, json};

/// The plugin's manifest.
pub(super) fn json() -> Value {
    json!({
        "description": "overlay: one private network for containers on different hosts, in eBPF",
        "documentation": "https://docs.docker.com/engine/extend/plugins_network/",
        "entrypoint": ["/overlay", "docker", "plugin"],
        "workdir": "/",
        "interface": { "types": ["docker.networkdriver/1.0", "docker.ipamdriver/1.0"], "socket": "overlay.sock" },
        // The plugin creates its devices in the host's network namespace.
        "network": { "type": "host" },
        "env": [
            {
                "name": "KEY",
                "description": "the path of a file on this host with the join token (overlay cluster token), needed if the swarm is autolocked",
                "settable": ["value"],
                "value": ""
            },
            {
                "name": "NAME",
                "description": "the name of this node in the cluster, needed if another host has the same hostname",
                "settable": ["value"],
                "value": ""
            },
            {
                "name": "ENCRYPTED",
                "description": "true: encrypt networks by default",
                "settable": ["value"],
                "value": ""
            },
            {
                "name": "EGRESS_ALLOW",
                "description": "ports of this host that containers on egress networks may reach, like 53/udp,9100",
                "settable": ["value"],
                "value": ""
            },
            // It has no default value, so that the plugin can tell unset from empty.
            {
                "name": "CONFIG",
                "description": "keys of overlay.toml, like connections.max=1000000,metrics.listen=127.0.0.1:9641",
                "settable": ["value"]
            },
            { "name": "RUST_LOG", "description": "the log filter", "settable": ["value"], "value": "info" }
        ],
        // The plugin needs the engine's socket (recreated at every engine start), the swarm certificates, bpffs for
        // pins, and host paths for the agent's socket and state. Docker does not pass the engine's paths to a plugin,
        // so the plugin finds them below this mount.
        "mounts": [{
            "name": "host",
            "description": "the host's file system, where the plugin finds the Docker engine's socket and state",
            "source": "/",
            "destination": "/host",
            "type": "bind",
            // Later mounts on the host propagate into the plugin.
            "options": ["rbind", "rslave"]
        }],
        "linux": {
            // The first three load and attach programs, and create devices. The others enter a task's namespace.
            "capabilities": ["CAP_BPF", "CAP_NET_ADMIN", "CAP_PERFMON", "CAP_SYS_ADMIN", "CAP_SYS_PTRACE"]
        }
    })
}
