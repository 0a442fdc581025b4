//! Which networks are joined: what the API shows of it, and what it changes.

use std::collections::BTreeMap;

use super::Handle;
use crate::{
    agent::registry::refusal,
    api::{
        server::{Answer, Control as _, Refusal},
        types::{RouteCreate, RouteInfo},
    },
    cluster::{Cluster, Joined, Route, routes_line},
    gossip::membership::refusal::MembershipError,
};

/// All routes, those that are not in force among them.
pub(super) async fn list(handle: &Handle) -> Vec<RouteInfo> {
    let refused = handle.refused().await;
    let refused = refused
        .iter()
        .filter_map(|(refused, _)| Some((refused.key.route()?.clone(), Some(refused.why.to_string()))));
    let agent = handle.0.lock().await;
    let held = agent.state.cluster().into_iter().flat_map(|cluster| &cluster.routes);
    let all: BTreeMap<Route, Option<String>> =
        refused.chain(held.map(|route| (route.clone(), None))).collect();
    let info = |(route, why): (Route, Option<String>)| RouteInfo {
        id: route.to_string(),
        networks: route.names().map(str::to_owned),
        why,
    };
    all.into_iter().map(info).collect()
}

/// Joins two networks.
pub(super) async fn create(handle: &Handle, create: RouteCreate) -> Answer<RouteInfo> {
    // As people call them.
    let [one, other] = create.networks;
    let (one, other) = (handle.network(one).await?.name, handle.network(other).await?.name);
    let Some(gossip) = handle.editor().await? else {
        let agent = handle.0.lock().await;
        let line = agent.state.cluster().map(|cluster| line(cluster, &one, &other)).transpose()?;
        return Err(Refusal::conflict(format!(
            "engine \"file\" is read-only; to join the networks, write this in the [[network]] {one:?} of the cluster file:\n\n{}",
            line.unwrap_or_default()
        )));
    };
    let route = Route::new(&one, &other);
    gossip.create_route(&route).await.map_err(refusal)?;
    handle.follow().await?;
    let made = list(handle).await.into_iter().find(|info| info.id == route.to_string());
    made.ok_or_else(|| refusal(MembershipError::NoRoute(route)))
}

/// Parts two networks, which are named in any order.
pub(super) async fn delete(handle: &Handle, id: &str) -> Answer<()> {
    let (one, other) = id.split_once('.').ok_or_else(|| {
        Refusal::not_found(format!("there is no route {id:?}; a route is named NETWORK.NETWORK"))
    })?;
    let mut names = [one.to_owned(), other.to_owned()];
    for name in &mut names {
        // A route may be left of a network that is gone.
        if let Ok(network) = handle.network(name.clone()).await {
            *name = network.name;
        }
    }
    let [one, other] = names;
    let route = Route::new(&one, &other);
    if let Some(gossip) = handle.editor().await? {
        gossip.delete_route(&route).await.map_err(refusal)?;
        return handle.follow().await;
    }
    let agent = handle.0.lock().await;
    if agent.state.cluster().is_some_and(|cluster| cluster.routes.contains(&route)) {
        return Err(Refusal::conflict(format!(
            "engine \"file\" is read-only; to part networks {one:?} and {other:?}, remove each from the `routes` of the other in the cluster file"
        )));
    }
    Err(refusal(MembershipError::NoRoute(route)))
}

/// The line of a cluster file that joins a network with another, and with those that it is joined with already.
fn line(cluster: &Cluster, name: &str, new: &str) -> Answer<String> {
    let route = Route::new(name, new);
    if cluster.routes.contains(&route) {
        return Err(refusal(MembershipError::RouteExists(route)));
    }
    if let [Some(one), Some(other)] = [name, new].map(|name| cluster.networks.get(name)) {
        let joined = Joined::of(&cluster.networks, &cluster.routes).join(one, other);
        joined.map_err(|why| refusal(MembershipError::Unjoinable(why)))?;
    }
    let joined = cluster.routes.iter().filter_map(|route| route.other(name));
    Ok(routes_line(&joined.chain([new]).collect::<Vec<_>>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = r#"
[[node]]
name = "h1"
vtep = "10.88.0.1"
[[network]]
name = "blue"
vni = 1
subnets = ["10.1.0.0/24"]
gateways = ["10.1.0.254"]
[[network]]
name = "green"
vni = 2
subnets = ["10.2.0.0/24"]
gateways = ["10.2.0.254"]
routes = ["blue"]
[[network]]
name = "red"
vni = 3
subnets = ["10.3.0.0/24"]
gateways = ["10.3.0.254"]
[[network]]
name = "rose"
vni = 4
subnets = ["10.2.0.0/16"]
"#;

    #[test]
    fn the_line_for_a_cluster_file_keeps_what_is_joined() {
        let cluster = Cluster::parse(CLUSTER).expect("valid");
        let line = line(&cluster, "blue", "red").expect("they fit");
        assert_eq!(line, "routes = [\"green\", \"red\"]\n");
        let changed = CLUSTER.replacen(
            "gateways = [\"10.1.0.254\"]\n",
            &format!("gateways = [\"10.1.0.254\"]\n{line}"),
            1,
        );
        let routes = Cluster::parse(&changed).expect("valid").routes;
        assert_eq!(routes, [Route::new("blue", "green"), Route::new("blue", "red")].into());
    }

    #[test]
    fn what_cannot_be_joined_is_refused_without_a_line() {
        let cluster = Cluster::parse(CLUSTER).expect("valid");
        let refused = |one, other| line(&cluster, one, other).expect_err("it is refused");
        assert_eq!(
            refused("green", "blue"),
            Refusal::conflict(
                "networks \"blue\" and \"green\" are joined already; `overlay route list` shows all routes"
            )
        );
        assert!(refused("blue", "rose").message.starts_with("network \"rose\" has no gateway"));
    }
}
