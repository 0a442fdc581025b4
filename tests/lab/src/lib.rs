//! Labs of network namespaces, shared by `cargo xtask run` and the tests that need root.
//!
//! A `Lab` is an underlay bridge with hosts on it. A host is a network namespace with a real agent process, and a
//! container is a network namespace bound to an endpoint of the host's agent. Everything that a lab creates is named
//! after it and is removed when the `Lab` is dropped or, after a crash, when the next lab with that name starts. This
//! library may shell out to `ip`, `nsenter` and `ping`; the agent may not.

mod aligned;
mod bpf;
pub mod budget;
mod capture;
mod cluster;
mod command;
pub mod direct;
pub mod docker;
pub mod family;
mod figure;
pub mod fixture;
mod full;
mod host;
mod identity;
pub mod interrupt;
pub mod kubernetes;
mod lab;
mod leftovers;
mod load;
mod machine;
mod marker;
mod name_lock;
mod netns;
mod nics;
pub mod oci;
mod parallel;
mod port;
mod programs;
mod random;
mod receive;
pub mod registry;
mod release;
mod segments;
mod skip;
mod software;
mod timeout;
pub mod traffic;
mod transfer;
pub mod translation;
pub mod ui;
mod underlay;
mod wait;

pub use crate::{
    aligned::aligned,
    bpf::{Entries, RawMap},
    capture::Capture,
    cluster::{Cluster, Endpoint, Network, Node, Service},
    command::{Process, output_within, run},
    family::Family,
    figure::figure,
    full::full,
    host::Host,
    identity::IdentityServer,
    lab::{Container, Engine, Lab, Options, over_v4, over_v6},
    leftovers::remove_dir,
    load::{Flow, FlowReport, Load, Losses, Report},
    machine::{cpu_model, raise_file_limit},
    netns::{Netns, inside},
    nics::{UNDERLAY_NICS, take_nic},
    parallel::map_parallel,
    port::when_released,
    random::{Random, first_seed},
    receive::{Receive, uninterrupted},
    release::Release,
    segments::Datagrams,
    skip::skip,
    software::HostSoftware,
    timeout::{hang_timeout, scaled},
    transfer::Data,
    underlay::{Underlay, add_address},
    wait::{until, wait_for},
};
