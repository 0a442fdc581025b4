//! The `docker` tier: real Docker engines in a swarm, with services that reach each other over its networks.
//!
//! Run by `cargo xtask test docker`, as root, one test at a time. The driver is the plugin in `OVERLAY_PLUGIN_DIR`.
//! Without that variable it is Docker's built-in overlay, as a control for the tests themselves. Most scenarios use the
//! engine in `OVERLAY_ENGINE_DIR`, and the rest use the machine's own. Each scenario prints which.

mod addresses;
mod allow_ips;
mod attach;
mod churn;
mod cli;
mod coexist;
mod compose;
mod data_path;
mod diagnosis;
mod differential;
mod direct;
mod egress;
mod encrypted;
mod external;
mod gc;
mod hold;
mod idle;
mod ipvs;
mod isolation;
mod key;
mod live_restore;
mod machine;
mod managers;
mod migration;
mod multicast;
mod names;
mod nat;
mod operation;
mod outside;
mod plain;
mod plugin;
mod plugin_crash;
mod policy;
mod policy_dns;
mod protection;
mod publish;
mod reachability;
mod rejections;
mod rejoin;
mod requests;
mod restart;
mod scenario;
mod serve;
mod services;
mod settings;
mod shared_proxy;
mod slow_agent;
mod standalone;
mod steady;
mod tables;
mod three_commands;
mod v6;
mod vips;
