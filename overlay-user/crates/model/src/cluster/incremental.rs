//! Incremental parser for a cluster.toml with many endpoints: it parses each `[[endpoint]]` separately and, after an
//! edit, only those that changed.
//!
//! It reports no errors. If it cannot handle a text, the caller falls back to the full parser (`Cluster::parse`), which
//! reports the error and its location. Both produce the same cluster.

mod claims;
mod simple;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use memchr::memmem;
use overlay_util::document::Document;

use self::{
    claims::Claims,
    simple::{Block, HEADER, Names},
};
use super::{
    Cluster, EndpointChanges, KEYS, Network, Node, endpoint, network, node, packed::Packed,
    parse::MAX_ENDPOINTS, policy, published, route, service, used_addresses::UsedAddresses,
};

/// Chunk size for comparing two texts.
const CHUNK: usize = 4096;
/// The longest difference that is parsed on its own. The cost of that grows with the square of its length.
const MAX_DIFF_BYTES: usize = 256 << 10;

/// State from the last parse, which lets the next text be parsed as a diff.
#[derive(Debug)]
pub struct IncrementalParser {
    nodes: BTreeMap<String, Node>,
    networks: BTreeMap<String, Network>,
    claims: Claims,
    /// Whether there are services, which may refer to endpoints.
    has_services: bool,
}

/// Parses a text. Returns `None` if it needs the full parser.
pub fn read(text: &str) -> Option<(Cluster, IncrementalParser)> {
    if memmem::find_iter(text.as_bytes(), HEADER).nth(MAX_ENDPOINTS).is_some() {
        return None;
    }
    let (blocks, rest) = split(text);
    let document = Document::parse(&rest).ok()?;
    let root = document.root();
    root.deny_unknown_keys(&KEYS).ok()?;
    // A multi-line string may contain what looks like an endpoint, and `endpoint = [...]` conflicts with
    // `[[endpoint]]`.
    let headers = rest.lines().filter(|line| line.trim_end() == HEADER).count();
    if rest.contains("\"\"\"") || rest.contains("'''") || root.tables("endpoint").ok()?.len() != headers {
        return None;
    }
    let nodes = node::read_all(&root).ok()?;
    let networks = network::read_all(&root, &nodes).ok()?;
    // Host endpoints get their addresses after all declared endpoints, so any edit can move them.
    if networks.values().any(|network| network.host || network.egress) {
        return None;
    }
    let routes = route::read_all(&root, &networks).ok()?;
    let mut taken = UsedAddresses::new();
    let others = endpoint::read_all(&root, &nodes, &networks, &mut taken).ok()?;
    let (names, mut claims) = (Names::new(&nodes, &networks), Claims::default());
    let mut endpoints = Packed::default();
    for endpoint in
        blocks.into_iter().map(|block| names.endpoint(&block)).chain(others.into_values().map(Some))
    {
        let endpoint = endpoint?;
        claims.push(&names, &endpoint);
        endpoints.extend([(endpoint.id(), endpoint)]);
    }
    let endpoints = endpoints.finish();
    let services = service::read_all(&root, &networks, &endpoints, &mut taken).ok()?;
    if !published::read_all(&root, &networks, &services).ok()?.is_empty() {
        return None;
    }
    for (id, service) in &services {
        claims.push_vips(&names, id.network(), &service.vips);
    }
    if !claims.sort_and_check() {
        return None;
    }
    let policies = policy::read_all(&root, &networks).ok()?;
    let has_services = !services.is_empty();
    let parser = IncrementalParser { nodes: nodes.clone(), networks: networks.clone(), claims, has_services };
    Some((Cluster { nodes, networks, routes, endpoints, services, policies, ..Cluster::default() }, parser))
}

/// Splits a text into its simple endpoints and the rest.
fn split(text: &str) -> (Vec<Block<'_>>, String) {
    let (mut blocks, mut rest, mut copied) = (Vec::new(), String::new(), 0);
    let mut next = if text.starts_with(HEADER) { Some(0) } else { next_header(text, 0) };
    while let Some(start) = next {
        next = if let Some((block, length)) = Block::read(&text[start..]) {
            blocks.push(block);
            rest.push_str(&text[copied..start]);
            copied = start + length;
            if text[copied..].starts_with(HEADER) { Some(copied) } else { next_header(text, copied) }
        } else {
            next_header(text, start)
        };
    }
    rest.push_str(&text[copied..]);
    (blocks, rest)
}

/// The offset of the next line that starts with `[[endpoint]]`.
fn next_header(text: &str, from: usize) -> Option<usize> {
    let line_end = memmem::find(&text.as_bytes()[from..], b"\n[[endpoint]]")?;
    Some(from + line_end + 1)
}

impl IncrementalParser {
    /// The endpoints that differ between two texts. Returns `None` if anything else may differ, which invalidates this
    /// state.
    pub fn diff(&mut self, before: &str, after: &str) -> Option<EndpointChanges> {
        if self.has_services {
            return None;
        }
        let (before, after) = differing(before, after)?;
        if before.len().max(after.len()) > MAX_DIFF_BYTES {
            return None;
        }
        let names = Names::new(&self.nodes, &self.networks);
        let read = |text| -> Option<Vec<_>> {
            simple::all(text)?.iter().map(|block| names.endpoint(block)).collect()
        };
        let (removed, new) = (read(before)?, read(after)?);
        if !self.claims.change(&names, &removed, &new) || self.claims.count_macs() > MAX_ENDPOINTS {
            return None;
        }
        let mut changes: EndpointChanges = removed.iter().map(|endpoint| (endpoint.id(), None)).collect();
        for endpoint in new {
            if removed.contains(&endpoint) {
                changes.remove(&endpoint.id());
            } else {
                changes.insert(endpoint.id(), Some(endpoint));
            }
        }
        Some(changes)
    }
}

/// The differing span of each text, widened to start at an `[[endpoint]]` and to end before a table header. `None` if
/// no endpoint precedes the difference.
fn differing<'t>(before: &'t str, after: &'t str) -> Option<(&'t str, &'t str)> {
    let (old, new) = (before.as_bytes(), after.as_bytes());
    let same = common(old.chunks(CHUNK), new.chunks(CHUNK), |chunk, other| {
        chunk.iter().zip(other).take_while(|(a, b)| a == b).count()
    });
    let start = memmem::rfind(&old[..same], b"\n[[endpoint]]")? + 1;
    let (old_tail, new_tail) = (&old[same..], &new[same..]);
    let same = common(old_tail.rchunks(CHUNK), new_tail.rchunks(CHUNK), |chunk, other| {
        chunk.iter().rev().zip(other.iter().rev()).take_while(|(a, b)| a == b).count()
    });
    let tail = &old[old.len() - same..];
    let left = memmem::find(tail, b"\n[").map_or(0, |line_end| tail.len() - line_end - 1);
    Some((before.get(start..old.len() - left)?, after.get(start..new.len() - left)?))
}

/// Length of the common prefix or suffix of two chunked texts. `count` measures it in the first pair of chunks that
/// differ.
fn common<'t>(
    chunks: impl Iterator<Item = &'t [u8]>,
    others: impl Iterator<Item = &'t [u8]>,
    count: impl Fn(&[u8], &[u8]) -> usize,
) -> usize {
    let mut same = 0;
    for (chunk, other) in chunks.zip(others) {
        if chunk != other {
            return same + count(chunk, other);
        }
        same += chunk.len();
    }
    same
}
