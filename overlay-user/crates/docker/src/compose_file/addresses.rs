//! Finds the IPv4 addresses that a project's files name. The search reads text, so it needs no variable's value and no application's format.

use std::{collections::BTreeSet, net::IpAddr, path::Path};

use ipnet::IpNet;

use super::{Project, TIMEOUT, deadline, read_file};
use crate::subnets::{expects_dockers_range, ipv4_prefixes};

/// What the files of some projects say about addresses.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    /// Whether a file would reject the subnet that a network gets by default.
    pub(crate) expects_dockers_range: bool,
    named: BTreeSet<IpAddr>,
    /// The ends of the addresses that start with a variable, such as `.254` in `${PREFIX}.254`.
    suffixes: BTreeSet<String>,
}

impl Addresses {
    /// Reads the projects with these files and directories.
    pub(crate) fn of<'p>(projects: impl Iterator<Item = (&'p str, &'p Path)>) -> Self {
        Self::search(projects, Self::in_file)
    }

    pub(super) fn search<'p>(
        projects: impl Iterator<Item = (&'p str, &'p Path)>,
        in_file: fn(&Path) -> Self,
    ) -> Self {
        let mut all = Self::default();
        for (files, dir) in projects.collect::<BTreeSet<_>>() {
            let paths = Project::read(files, dir).settings;
            let read = move || paths.iter().map(|path| in_file(path)).fold(Self::default(), Self::with);
            // A mounted file that hangs must not block later reads of the Compose files.
            let key = format!("the settings of {files}");
            all = all.with(deadline::within(TIMEOUT, &key, read).unwrap_or_default());
        }
        all
    }

    fn in_file(path: &Path) -> Self {
        let mut bytes = read_file(path).unwrap_or_default();
        // Only ASCII matters here, which UTF-16 pads with zero bytes.
        bytes.retain(|byte| byte.is_ascii() && *byte != 0);
        let text = String::from_utf8_lossy(&bytes);
        let lines = || text.lines().filter_map(|line| line.split('#').next());
        let prefixes = ipv4_prefixes(lines());
        let after_variables = lines().flat_map(|line| line.split('}').skip(1));
        let suffixes =
            after_variables.filter_map(|rest| rest.split(|c: char| !c.is_ascii_digit() && c != '.').next());
        Self {
            expects_dockers_range: expects_dockers_range(&prefixes),
            named: prefixes.iter().map(IpNet::addr).collect(),
            suffixes: suffixes.filter(|it| it.starts_with('.')).map(str::to_owned).collect(),
        }
    }

    fn with(mut self, other: Self) -> Self {
        self.expects_dockers_range |= other.expects_dockers_range;
        self.named.extend(other.named);
        self.suffixes.extend(other.suffixes);
        self
    }

    /// Whether a container may have this fixed address.
    pub(crate) fn contains(&self, ip: IpAddr) -> bool {
        let text = ip.to_string();
        self.named.contains(&ip) || text.match_indices('.').any(|(at, _)| self.suffixes.contains(&text[at..]))
    }
}
