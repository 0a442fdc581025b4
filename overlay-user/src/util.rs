//! Shared helpers for files, TOML documents and message formatting.

pub(crate) mod dir_lock;
pub mod document;
pub(crate) mod failpoint;
pub mod fds;
pub(crate) mod files;
pub(crate) mod heap;
pub mod secret_file;
pub(crate) mod state_file;
pub(crate) mod text_file;
pub(crate) mod words;
