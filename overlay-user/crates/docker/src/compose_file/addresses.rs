//! Finds the files in which a project configures its applications, and whether those files expect Docker's address range.

use std::path::Path;

use super::{Project, TIMEOUT, deadline, read_file};
use crate::subnets::{expects_dockers_range, ipv4_prefixes};

impl Project {
    /// Whether a file of the project would reject the subnet that a network gets by default.
    pub(crate) fn expects_dockers_range(self, key: &str) -> bool {
        let search = move || self.settings.iter().any(|path| expects_it(path));
        deadline::within(TIMEOUT, key, search).unwrap_or_default()
    }
}

fn expects_it(path: &Path) -> bool {
    let mut bytes = read_file(path).unwrap_or_default();
    // Only ASCII matters here, which UTF-16 pads with zero bytes.
    bytes.retain(|byte| byte.is_ascii() && *byte != 0);
    let text = String::from_utf8_lossy(&bytes);
    let without_comments = text.lines().filter_map(|line| line.split('#').next());
    expects_dockers_range(&ipv4_prefixes(without_comments))
}
