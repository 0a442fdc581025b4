//! Shared helpers for files, TOML documents, message formatting and logging.

pub mod dir_lock;
pub mod document;
pub mod fds;
pub mod files;
pub mod heap;
pub mod logging;
pub mod secret_file;
pub mod state_file;
pub mod tasks;
pub mod text_file;
pub mod throttle;
pub mod words;
