//! Calls the API server through `kubectl proxy`. Starting kubectl for each poll would use most of a small machine's
//! CPU.

use std::net::Ipv4Addr;

use anyhow::Result;
use serde_json::Value;

use super::{Lab, SLOW, client::http};

impl Lab {
    /// Runs a shell command on the first node.
    pub fn sh(&self, line: &str) -> Result<String> {
        self.nodes[0].sh(line)
    }

    /// A path without a leading slash is in the namespace `default`, as in `pods/web`.
    pub(super) fn request(&self, method: &str, path: &str, body: &str) -> Result<String> {
        let base = if path.starts_with('/') { "" } else { "/api/v1/namespaces/default/" };
        let line = format!("{method} {base}{path}");
        self.nodes[0].netns.enter(|| http((Ipv4Addr::LOCALHOST, 8001).into(), &line, body, SLOW))?
    }

    pub fn get(&self, path: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.request("GET", path, "")?)?)
    }

    pub fn items(&self, path: &str) -> Result<Vec<Value>> {
        Ok(list(&self.get(path)?["items"]).to_vec())
    }

    pub fn create(&self, path: &str, object: &Value) -> Result<Value> {
        Ok(serde_json::from_str(&self.request("POST", path, &object.to_string())?)?)
    }

    pub fn patch(&self, path: &str, patch: &Value) -> Result<()> {
        self.request("PATCH", path, &patch.to_string()).map(drop)
    }

    pub fn delete(&self, path: &str) -> Result<()> {
        self.request("DELETE", path, "").map(drop)
    }
}

/// The elements of an array. Kubernetes omits empty arrays.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
