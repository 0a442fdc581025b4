//! Lists and watches each kind of object, and keeps the view in sync.
//!
//! This follows client-go's reflector. A watch resumes from the last `resourceVersion` or bookmark after a lost connection or
//! a 429, and any other error causes a new list. That takes effect only once it is complete, so an outage deletes nothing.

use std::{collections::BTreeMap, fmt::Debug, io, mem, pin::pin, time::Duration};

use futures_util::StreamExt as _;
use kube::{
    Api, Resource,
    api::{ApiResource, GroupVersionKind, ListParams, WatchEvent, WatchParams},
};
use overlay_util::tasks::Tasks;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

use super::{
    Kubernetes,
    assumptions::LocalPodObject,
    client::{Backoff, Server, has_status},
    node::NodeObject,
    objects::{Facts, Key, Kind},
    policy::{NamespaceObject, PodObject, PolicyObject},
    service::ServiceObject,
    slice::SliceObject,
};

/// The server ends each watch after this time. HTTP/1.1 has no ping, so only that reveals a connection that has died.
const WATCH_SECONDS: u32 = 25;
const IDLE_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 2);
/// How long the start of a watch, or a new list, may take before the view counts as outdated.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// A watch that ends sooner is repeated only after a backoff.
const MIN_WATCH: Duration = Duration::from_secs(1);
/// A server accepts a watch first, and only then reports that its `resourceVersion` has expired.
const REJECTION_TIME: Duration = Duration::from_millis(200);
const PAGE_SIZE: u32 = 500;

/// An object type with only the fields used here. Full objects would take several times as long to decode.
pub(super) trait Watched:
    Resource<DynamicType = ApiResource> + Clone + Debug + DeserializeOwned + Send + 'static
{
    const KIND: Kind;
    /// The versions of its API group, the preferred one first.
    const VERSIONS: &[&str] = &["v1"];
    /// A label selector.
    const LABELS: &str = "";

    /// A field selector, for the node with this name.
    fn fields(_node: &str) -> String {
        String::new()
    }

    /// The part of the object that the view keeps.
    fn facts(self) -> Facts;

    fn key(&self) -> Key {
        let text = |field: &Option<String>| field.clone().unwrap_or_default();
        Key { namespace: text(&self.meta().namespace), name: text(&self.meta().name) }
    }

    fn api(server: &Server, version: &str) -> Api<Self> {
        let (group, kind, plural) = Self::KIND.names();
        let resource =
            ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, kind), plural);
        Api::all_with(server.client.clone(), &resource)
    }
}

pub(super) fn spawn_all(tasks: &Tasks, connected: &(Kubernetes, Server)) {
    tasks.spawn_infallible("Nodes", connected, watch::<NodeObject>);
    tasks.spawn_infallible("Services", connected, watch::<ServiceObject>);
    tasks.spawn_infallible("EndpointSlices", connected, watch::<SliceObject>);
    tasks.spawn_infallible("this node's Pods", connected, watch::<LocalPodObject>);
    tasks.spawn_infallible("NetworkPolicies", connected, watch::<PolicyObject>);
    tasks.spawn_infallible("Pods", connected, watch_for_policies::<PodObject>);
    tasks.spawn_infallible("Namespaces", connected, watch_for_policies::<NamespaceObject>);
}

async fn watch<W: Watched>((engine, server): (Kubernetes, Server)) {
    Watch::new(&engine, &server).run::<W>().await;
}

/// Watches a kind only while policies need it.
async fn watch_for_policies<W: Watched>((engine, server): (Kubernetes, Server)) {
    let mut changes = engine.changes();
    let mut wait_until = async |is_needed: bool| {
        while engine.view().needs_pods() != is_needed {
            changes.next().await;
        }
    };
    loop {
        wait_until(true).await;
        tokio::select! {
            () = Watch::new(&engine, &server).run::<W>() => {}
            () = wait_until(false) => {}
        }
        engine.change(|view| {
            view.objects.forget(W::KIND);
            view.clear_failure(W::KIND);
        });
    }
}

struct Watch {
    engine: Kubernetes,
    server: Server,
    /// The name of this node.
    node: String,
    /// Whether the last watch has ended with 410 Gone.
    has_expired: bool,
    backoff: Backoff,
}

impl Watch {
    fn new(engine: &Kubernetes, server: &Server) -> Self {
        let node = engine.view().name.clone();
        Self {
            engine: engine.clone(),
            server: server.clone(),
            node,
            has_expired: false,
            backoff: Backoff::new(),
        }
    }

    async fn run<W: Watched>(mut self) {
        loop {
            let began = Instant::now();
            // An upgraded server may serve another API version.
            for (index, version) in W::VERSIONS.iter().enumerate() {
                let api = W::api(&self.server, version);
                match self.replace(&api).await {
                    Ok(revision) => self.follow(&api, revision).await,
                    Err(error) if has_status(&error, 404) && index + 1 < W::VERSIONS.len() => continue,
                    Err(error) => {
                        self.engine.view().forbidden.extend(has_status(&error, 403).then_some(W::KIND));
                        self.fail("list", W::KIND, &error);
                    }
                }
                break;
            }
            // The server responds again, so the backoff of its outage is over. But a list that expires at once is not repeated at once.
            if mem::take(&mut self.has_expired) && began.elapsed() >= MIN_WATCH {
                self.backoff = Backoff::new();
            } else {
                self.backoff.wait().await;
            }
        }
    }

    /// Replaces the view's objects with a list, and returns its `resourceVersion`.
    async fn replace<W: Watched>(&self, api: &Api<W>) -> kube::Result<String> {
        let fields = W::fields(&self.node);
        let mut listing = pin!(list(api, &fields));
        let (objects, revision) = if let Ok(listed) = timeout(RESPONSE_TIMEOUT, &mut listing).await {
            listed?
        } else {
            if self.engine.view().objects.is_listed(W::KIND) {
                self.fail("list", W::KIND, &timed_out());
            }
            listing.await?
        };
        self.engine.change(|view| {
            view.objects.replace(W::KIND, objects);
            view.expired.remove(&W::KIND);
        });
        Ok(revision)
    }

    /// Repeats the watch until a new list is needed.
    async fn follow<W: Watched>(&mut self, api: &Api<W>, mut revision: String) {
        loop {
            let began = Instant::now();
            let ended = self.watch(api, &mut revision).await;
            let was_short = began.elapsed() < MIN_WATCH;
            match ended {
                Ok(()) if !was_short => self.backoff = Backoff::new(),
                Ok(()) => self.backoff.wait().await,
                Err(error) if has_status(&error, 410) => {
                    self.has_expired = true;
                    // New pods wait for a list, but fail after a failure.
                    return self.engine.change(|view| {
                        view.failures.remove(&W::KIND);
                        view.expired.insert(W::KIND);
                    });
                }
                Err(error) => {
                    self.fail("watch", W::KIND, &error);
                    if matches!(error, kube::Error::Api(_) | kube::Error::SerdeError(_))
                        && !has_status(&error, 429)
                    {
                        return;
                    }
                    self.backoff.wait().await;
                }
            }
        }
    }

    /// Applies the events of one watch, until its connection ends.
    async fn watch<W: Watched>(&mut self, api: &Api<W>, revision: &mut String) -> kube::Result<()> {
        let params =
            WatchParams::default().labels(W::LABELS).fields(&W::fields(&self.node)).timeout(WATCH_SECONDS);
        let started = timeout(RESPONSE_TIMEOUT, api.watch(&params, revision)).await;
        let mut events = pin!(started.map_err(|_| timed_out())??.peekable());
        if self.engine.view().failures.contains_key(&W::KIND) {
            let first = timeout(REJECTION_TIME, events.as_mut().peek()).await;
            if !matches!(first, Ok(Some(Ok(WatchEvent::Error(_)) | Err(_)))) {
                self.engine.change(|view| view.clear_failure(W::KIND));
            }
        }
        while let Ok(Some(event)) = timeout(IDLE_TIMEOUT, events.next()).await {
            let (object, exists) = match event {
                Ok(WatchEvent::Added(object) | WatchEvent::Modified(object)) => (object, true),
                Ok(WatchEvent::Deleted(object)) => (object, false),
                Ok(WatchEvent::Bookmark(bookmark)) => {
                    *revision = bookmark.metadata.resource_version;
                    continue;
                }
                Ok(WatchEvent::Error(status)) => return Err(kube::Error::Api(status)),
                Err(error @ (kube::Error::Api(_) | kube::Error::SerdeError(_))) => return Err(error),
                Err(_connection_is_lost) => break,
            };
            if let Some(latest) = &object.meta().resource_version {
                revision.clone_from(latest);
            }
            self.backoff = Backoff::new();
            let (key, facts) = (object.key(), exists.then(|| object.facts()));
            // Most updates change only fields that are not read here, such as a node's heartbeat.
            if self.engine.view().objects.set(W::KIND, &key, facts) {
                self.engine.wake();
            }
        }
        Ok(())
    }

    /// Marks the view as outdated until a watch has started again.
    fn fail(&self, verb: &str, kind: Kind, error: &kube::Error) {
        let failure = self.server.failure(&format!("{verb} {kind}"), error);
        self.engine.change(|view| view.failures.insert(kind, failure));
    }
}

/// All objects of a kind, and their `resourceVersion`.
async fn list<W: Watched>(api: &Api<W>, fields: &str) -> kube::Result<(BTreeMap<Key, Facts>, String)> {
    let (mut params, mut objects) =
        (ListParams::default().labels(W::LABELS).fields(fields).limit(PAGE_SIZE), BTreeMap::new());
    loop {
        let page = api.list(&params).await?;
        objects.extend(page.items.into_iter().map(|object| (object.key(), object.facts())));
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok((objects, page.metadata.resource_version.unwrap_or_default()));
        }
    }
}

fn timed_out() -> kube::Error {
    kube::Error::ReadEvents(io::ErrorKind::TimedOut.into())
}
