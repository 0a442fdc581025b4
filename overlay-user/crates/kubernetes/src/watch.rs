//! Lists and watches each kind of object, and keeps the view in sync.
//!
//! kube's watcher pages through the list, resumes from the last `resourceVersion` or bookmark, and relists after 410
//! Gone. A new list takes effect only once it is complete, so an API server outage deletes nothing.

use std::{collections::BTreeMap, fmt::Debug, mem, pin::pin};

use futures_util::StreamExt as _;
use kube::{
    Api, Resource,
    api::{ApiResource, GroupVersionKind, ListParams},
    runtime::watcher::{self, Event, watcher},
};
use overlay_util::tasks::Tasks;
use serde::de::DeserializeOwned;

use super::{
    Kubernetes,
    client::{Backoff, Server, has_status},
    node::NodeObject,
    objects::{Facts, Key, Kind},
    policy::{NamespaceObject, PodObject, PolicyObject},
    service::ServiceObject,
    slice::SliceObject,
};

/// An object type with only the fields used here. Full objects would take several times as long to decode.
pub(super) trait Watched:
    Resource<DynamicType = ApiResource> + Clone + Debug + DeserializeOwned + Send + 'static
{
    const KIND: Kind;
    /// The versions of its API group, the preferred one first.
    const VERSIONS: &[&str] = &["v1"];
    /// A label selector.
    const LABELS: &str = "";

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
    backoff: Backoff,
    /// The objects of a list in progress.
    listed: BTreeMap<Key, Facts>,
}

impl Watch {
    fn new(engine: &Kubernetes, server: &Server) -> Self {
        Self {
            engine: engine.clone(),
            server: server.clone(),
            backoff: Backoff::new(),
            listed: BTreeMap::new(),
        }
    }

    async fn run<W: Watched>(mut self) {
        loop {
            let version = self.probe_version::<W>().await;
            let config = watcher::Config::default().labels(W::LABELS);
            let mut events = pin!(watcher(W::api(&self.server, version), config));
            while let Some(event) = events.next().await {
                match event {
                    Ok(event) => self.apply(event),
                    // The connection closed, or our `resourceVersion` expired. Neither is an error by itself.
                    Err(error @ (watcher::Error::WatchFailed(_) | watcher::Error::WatchError(_)))
                        if !is_refusal(&error) =>
                    {
                        tracing::debug!(%error, "a watch ended");
                        self.backoff.wait().await;
                    }
                    Err(error) => {
                        self.fail(W::KIND, self.server.failure(&format!("watch {}", W::KIND), &error)).await;
                        // An upgraded server may no longer serve this API version.
                        if self.probe_version::<W>().await != version {
                            break;
                        }
                    }
                }
            }
        }
    }

    fn apply<W: Watched>(&mut self, event: Event<W>) {
        let (key, facts) = match event {
            Event::Init => return self.listed.clear(),
            Event::InitApply(object) => return drop(self.listed.insert(object.key(), object.facts())),
            Event::InitDone => {
                return self.engine.change(|view| view.objects.replace(W::KIND, mem::take(&mut self.listed)));
            }
            Event::Apply(object) => (object.key(), Some(object.facts())),
            Event::Delete(object) => (object.key(), None),
        };
        self.backoff = Backoff::new();
        // Most updates change only fields that are not read here, such as a node's heartbeat.
        if self.engine.view().objects.set(W::KIND, &key, facts) {
            self.engine.wake();
        }
    }

    /// Waits until the server can list a kind, and returns the API version. This also detects recovery, because a
    /// resumed watch emits no event.
    async fn probe_version<W: Watched>(&mut self) -> &'static str {
        loop {
            let mut failure = String::new();
            for version in W::VERSIONS {
                let Err(error) = W::api(&self.server, version).list(&ListParams::default().limit(1)).await
                else {
                    self.engine.change(|view| view.clear_failure(W::KIND));
                    return version;
                };
                failure = self.server.failure(&format!("list {}", W::KIND), &error);
                if has_status(&error, 403) {
                    self.engine.view().forbidden.insert(W::KIND);
                }
                if !has_status(&error, 404) {
                    break;
                }
            }
            self.fail(W::KIND, failure).await;
        }
    }

    async fn fail(&mut self, kind: Kind, failure: String) {
        self.engine.change(|view| view.failures.insert(kind, failure));
        self.backoff.wait().await;
    }
}

/// Whether the server rejected the watch or sent an undecodable object.
fn is_refusal(error: &watcher::Error) -> bool {
    if let watcher::Error::WatchError(status) | watcher::Error::WatchFailed(kube::Error::Api(status)) = error
    {
        return status.code != 410;
    }
    matches!(error, watcher::Error::WatchFailed(kube::Error::SerdeError(_)))
}
