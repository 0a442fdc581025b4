//! The endpoints that an event changes.

use overlay_model::{
    cluster::{Cluster, Endpoint},
    tables::event::Event,
};

/// An endpoint before and after an event; `None` while the endpoint does not exist.
pub(super) type EndpointChange<'c> = (Option<&'c Endpoint>, Option<&'c Endpoint>);

/// The changes that an event is about to make; `None` if the event does not concern endpoints.
pub(super) fn endpoint_changes<'c>(before: &'c Cluster, event: &'c Event) -> Option<Vec<EndpointChange<'c>>> {
    match event {
        Event::Endpoints(changes) => {
            Some(changes.iter().map(|(id, after)| (before.endpoints.get(id), after.as_ref())).collect())
        }
        Event::Cluster(after) => {
            let known = before.endpoints.iter().map(|(id, was)| (Some(was), after.endpoints.get(id)));
            let new = after.endpoints.iter().filter(|(id, _)| !before.endpoints.contains_key(id));
            Some(known.filter(|(was, is)| was != is).chain(new.map(|(_, is)| (None, Some(is)))).collect())
        }
        Event::Services(_)
        | Event::Policies(_)
        | Event::Pods(_)
        | Event::SourceFailed(_)
        | Event::Underlay(_)
        | Event::PortUp { .. }
        | Event::PortDown { .. } => None,
    }
}
