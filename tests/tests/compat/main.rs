//! The tier `compat`: everything written against a release works with today's binary.
//!
//! The tests replay each release's command lines, API calls, `overlay.toml`, `cluster.toml`, Helm values and state directory.
//! `releases/COMMIT` holds what the release returned: exit codes, and the keys and types of its JSON. Today's binary may
//! return more keys, never fewer.
//!
//! To record a release, add it to `Release` and run this tier with `--test-threads=1`, `OVERLAY_BIN` set to its binary and
//! `OVERLAY_COMPAT_RECORD` set to its commit. `cargo xtask exports COMMIT` records its Rust items.

mod api;
mod chart;
mod commands;
mod defaults;
mod dns;
mod frontends;
mod identity;
mod mixed;
mod nat;
mod policies;
mod programs;
mod recorded;
mod resources;
mod selectors;
mod shape;
mod state;
mod translation;
mod upgrade;
