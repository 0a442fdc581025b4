//! A mock API server with what the agent and kube-proxy need: get, list, watch, create and patch, as JSON over plain HTTP.
//! It neither validates objects nor sets defaults.

mod request;
mod selector;
mod store;

use std::{
    io::Write as _,
    net::{TcpListener, TcpStream},
    sync::Arc,
    thread,
};

use anyhow::Result;
use rustix::net::{Shutdown, shutdown};
use serde_json::{Value, json};

use self::{request::Request, store::Store};

/// An object with this label is hidden from the client that its value names: `agent` or `kube-proxy`.
pub(super) const HIDDEN_FROM: &str = "lab/hidden-from";

/// The kinds that are served, each with its resource name and API version.
const KINDS: [(&str, &str, &str); 8] = [
    ("Node", "nodes", "v1"),
    ("Namespace", "namespaces", "v1"),
    ("Pod", "pods", "v1"),
    ("Service", "services", "v1"),
    ("Event", "events", "v1"),
    ("EndpointSlice", "endpointslices", "discovery.k8s.io/v1"),
    ("NetworkPolicy", "networkpolicies", "networking.k8s.io/v1"),
    ("ServiceCIDR", "servicecidrs", "networking.k8s.io/v1"),
];

/// What happens to a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchFault {
    /// Its connection stays open, but carries nothing more.
    Hang,
    /// Its connection closes.
    Close,
    /// It ends, and cannot resume: the server responds with this status.
    Status(u16),
    /// The same, but the status comes as an event.
    Event(u16),
    /// The same, with an event that cannot be decoded.
    Garbage,
}

/// The server. It stops when it is dropped.
#[derive(Debug)]
pub struct ApiServer {
    store: Arc<Store>,
    listener: TcpListener,
}

impl ApiServer {
    /// Serves each connection on a thread of its own.
    pub fn serve(listener: TcpListener) -> Result<Self> {
        let (store, accepting) = (Arc::new(Store::default()), listener.try_clone()?);
        let shared = Arc::clone(&store);
        thread::spawn(move || {
            while let Ok((stream, _)) = accepting.accept() {
                let store = Arc::clone(&shared);
                // An error means that the client has gone.
                thread::spawn(move || drop(handle(&store, &stream)));
            }
        });
        Ok(Self { store, listener })
    }

    /// Creates or replaces an object. It needs `apiVersion`, `kind` and `metadata.name`.
    pub fn apply(&self, object: Value) {
        self.store.apply(object);
    }

    /// Deletes the object with the same kind, namespace and name.
    pub fn delete(&self, object: &Value) {
        self.store.delete(object);
    }

    /// Applies a strategic merge patch. Returns the result, or `None` if there is no such object.
    pub fn patch(&self, kind: &str, name: &str, patch: &Value) -> Option<Value> {
        self.store.patch(kind, name, patch)
    }

    /// The object with this kind and name, in any namespace.
    pub fn get(&self, kind: &str, name: &str) -> Option<Value> {
        self.list(kind).into_iter().find(|object| object["metadata"]["name"] == name)
    }

    /// All objects of a kind.
    pub fn list(&self, kind: &str) -> Vec<Value> {
        self.store.list([kind, "", ""], usize::MAX, |_| true).0
    }

    /// Ends the watches of a kind, and fails its requests with an HTTP status. `None` serves it again.
    pub fn fail(&self, kind: &str, code: Option<u16>) {
        self.store.fail(kind, code);
    }

    /// Makes the clients' writes fail, or succeed again.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.store.set_read_only(is_read_only);
    }

    /// Disturbs all open watches.
    pub fn disturb(&self, fault: WatchFault) {
        self.store.disturb(fault);
    }

    /// The number of requests for a kind so far, except those that select by a field, such as a Pod's node.
    pub fn requests(&self, kind: &str) -> usize {
        self.store.requests(kind)
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        self.store.close();
        // This makes `accept` fail.
        let _ = shutdown(&self.listener, Shutdown::Both);
    }
}

fn handle(store: &Store, stream: &TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let request = Request::read(stream)?;
    let Some((kind, _, version)) = KINDS.into_iter().find(|(_, resource, _)| *resource == request.resource)
    else {
        return respond(stream, Err(404));
    };
    if let Err(code) = store.admit(&request, kind) {
        return respond(stream, Err(code));
    }
    let response = match (request.method.as_str(), &request.name) {
        ("GET", None) if request.is_watch => return watch(store, stream, kind, &request),
        ("GET", None) => Some(page(store, kind, version, &request)),
        ("GET", Some(name)) => {
            let matches =
                |object: &Value| object["metadata"]["name"] == **name && request.selector.matches(object);
            store.list([kind, "", ""], 1, matches).0.pop()
        }
        ("PATCH", Some(name)) => store.patch(kind, name, &request.body),
        ("POST", None) => Some(store.apply(request.body.clone())),
        _ => None,
    };
    respond(stream, response.ok_or(404))
}

/// A page of a list. All pages have the revision of the first, so a watch repeats what has changed in between.
fn page(store: &Store, kind: &str, version: &str, request: &Request) -> Value {
    let mut token = request.after.split('/');
    let [first, name, namespace] = [(); 3].map(|()| token.next().unwrap_or_default());
    let matches = |object: &Value| request.selector.matches(object);
    let (items, current) = store.list([kind, name, namespace], request.limit, matches);
    let revision = first.parse().unwrap_or(current);
    let mut metadata = json!({ "resourceVersion": revision.to_string() });
    if let Some(last) = items.last().filter(|_| items.len() == request.limit) {
        let [name, namespace] =
            ["name", "namespace"].map(|field| last["metadata"][field].as_str().unwrap_or_default());
        metadata["continue"] = format!("{revision}/{name}/{namespace}").into();
    }
    json!({ "apiVersion": version, "kind": format!("{kind}List"), "metadata": metadata, "items": items })
}

/// Streams the changes after the requested revision. An object that leaves the selection is reported as deleted.
fn watch(store: &Store, mut stream: &TcpStream, kind: &str, request: &Request) -> Result<()> {
    let (mut revision, earlier) = (request.revision, store.fault());
    let event = match earlier.filter(|(_, at)| revision < *at).map(|(fault, _)| fault) {
        Some(WatchFault::Status(code)) => return respond(stream, Err(code)),
        Some(WatchFault::Event(code)) => Some(
            json!({ "type": "ERROR", "object": { "kind": "Status", "status": "Failure", "code": code } }),
        ),
        Some(WatchFault::Garbage) => Some(json!({ "type": "ADDED", "object": 7 })),
        Some(WatchFault::Hang | WatchFault::Close) | None => None,
    };
    stream.write_all(head("200 OK").as_bytes())?;
    if let Some(event) = event {
        return Ok(writeln!(stream, "{event}")?);
    }
    while let Some(changes) = store.changes_after(kind, revision) {
        match store.fault() {
            fault if fault == earlier => {}
            Some((WatchFault::Hang, _)) => return Ok(stream.peek(&mut [0]).map(drop)?),
            _ => break,
        }
        revision += changes.len();
        let mut lines = String::new();
        for change in changes.iter().filter(|change| change.object["kind"] == kind) {
            let was_selected = change.previous.as_ref().is_some_and(|old| request.selector.matches(old));
            let is_selected = !change.is_deletion && request.selector.matches(&change.object);
            let event = match (was_selected, is_selected) {
                (false, false) => continue,
                (false, true) => "ADDED",
                (true, true) => "MODIFIED",
                (true, false) => "DELETED",
            };
            lines += &json!({ "type": event, "object": *change.object }).to_string();
            lines.push('\n');
        }
        stream.write_all(lines.as_bytes())?;
    }
    Ok(())
}

/// Sends the object, or fails with an HTTP status.
fn respond(mut stream: &TcpStream, object: Result<Value, u16>) -> Result<()> {
    let code = object.as_ref().map_or_else(|code| *code, |_| 200);
    let reason = match code {
        200 => "OK",
        403 => "Forbidden",
        404 => "NotFound",
        _ => "ServiceUnavailable",
    };
    let body = object.unwrap_or_else(|_| {
        json!({ "apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": reason, "code": code })
    });
    Ok(stream.write_all(format!("{}{body}", head(&format!("{code} {reason}"))).as_bytes())?)
}

/// The head of a response whose body ends with the connection.
fn head(status: &str) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n")
}
