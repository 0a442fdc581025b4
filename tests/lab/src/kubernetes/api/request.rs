//! Parses a request to the API server.

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read},
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::{HIDDEN_FROM, selector::Selector};

pub(super) struct Request {
    pub(super) method: String,
    /// As in `nodes`. A namespace or subresource in the path is ignored.
    pub(super) resource: String,
    pub(super) name: Option<String>,
    pub(super) selector: Selector,
    pub(super) has_field_selector: bool,
    pub(super) is_watch: bool,
    /// The `resourceVersion`, or 0.
    pub(super) revision: usize,
    /// The size of a page of a list.
    pub(super) limit: usize,
    /// The token `continue` of the previous page, or empty.
    pub(super) after: String,
    pub(super) body: Value,
}

impl Request {
    pub(super) fn read(stream: impl Read) -> Result<Self> {
        let mut reader = BufReader::new(stream);
        let mut lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let first = lines.next().context("no request line")?;
        let header =
            |line: String| line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()));
        let headers: BTreeMap<_, _> = lines.filter_map(header).collect();
        let mut body = vec![0; headers.get("content-length").map_or(Ok(0), |length| length.parse())?];
        reader.read_exact(&mut body)?;

        let mut words = first.split(' ');
        let (method, target) = words.next().zip(words.next()).context("no request target")?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let query: BTreeMap<_, _> = query.split('&').filter_map(|pair| pair.split_once('=')).collect();
        let parameter = |name| decode(query.get(name).unwrap_or(&""));
        let segments: Vec<_> = path.split('/').skip(if path.starts_with("/apis/") { 4 } else { 3 }).collect();
        let segments =
            if let ["namespaces", _, _, ..] = segments[..] { &segments[2..] } else { &segments[..] };
        let is_proxy = headers.get("user-agent").is_some_and(|agent| agent.starts_with("kube-proxy"));
        let client = if is_proxy { "kube-proxy" } else { "agent" };
        let labels = format!("{},{HIDDEN_FROM}!={client}", parameter("labelSelector"));
        Ok(Self {
            method: method.to_owned(),
            resource: segments.first().copied().unwrap_or_default().to_owned(),
            name: segments.get(1).map(|name| (*name).to_owned()),
            selector: Selector::new(&labels, &parameter("fieldSelector")),
            has_field_selector: !parameter("fieldSelector").is_empty(),
            is_watch: parameter("watch") == "true",
            revision: parameter("resourceVersion").parse().unwrap_or(0),
            limit: parameter("limit").parse().ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX),
            after: parameter("continue"),
            body: serde_json::from_slice(&body).unwrap_or_default(),
        })
    }
}

/// Decodes percent-encoded ASCII.
fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for (code, rest) in parts.filter_map(|part| part.split_at_checked(2)) {
        decoded.extend(u8::from_str_radix(code, 16).map(char::from));
        decoded += rest;
    }
    decoded
}
