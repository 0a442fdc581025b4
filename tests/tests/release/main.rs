//! The `release` tier: what a user does with the output of `cargo xtask dist` and a registry, by the manual's own commands.
//!
//! Run by `cargo xtask test release [--full]`, as root, one test at a time.

mod client;
mod docker_overlay;
mod files;
mod flannel;
mod hosts;
mod inputs;
mod kubernetes;
mod swarm;
