//! The CNI and netavark plugins against their specifications and under real runtimes; metrics and probes.

mod addresses;
mod agent_down;
mod bad_input;
mod call;
mod chain;
mod containerd;
mod daemonset;
mod declared;
mod host_rules;
mod loopback;
mod manual;
mod monitor;
mod nodes;
mod podman;
mod prometheus;
mod reachability;
mod spec;
