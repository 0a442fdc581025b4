//! The `soak` tier: service connections under lasting load, backend churn and agent restarts.
//!
//! Run by `cargo xtask test soak`, as root, one test at a time.

mod churn;
mod replace;
mod traffic;
