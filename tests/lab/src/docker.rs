//! A lab of real Docker engines, each on a host that looks to it and to its plugins like any Docker host.
//!
//! A host is a set of namespaces (network, mounts, host name, processes) in which `dockerd` runs with its defaults: its
//! socket, its data and its plugins are where they always are, for it alone. Nothing in a lab names a network driver
//! but the `driver` of its options, so that every story can be told of Docker's own overlay too, as the control.
//! What is shelled out to besides: `docker`, `docker-compose`, `mount`.

mod cgroups;
mod container;
mod dns;
mod engine;
mod images;
mod keeper;
mod lab;
mod left;
mod runtime_host;
mod swarm;
mod wait;

pub use self::{
    container::{Container, reach, resolve},
    engine::{End, Engine},
    images::{BUSYBOX, WEB, image_root},
    keeper::Keeper,
    lab::{DockerLab, LabFiles, LabOptions},
    left::Left,
    runtime_host::RuntimeHost,
    wait::{SOON, until},
};
