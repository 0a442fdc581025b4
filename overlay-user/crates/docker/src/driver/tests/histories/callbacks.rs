//! The calls with which the fake engine uses the driver, in libnetwork's order.

use std::{fs, sync::Arc};

use bollard::models::EventMessageTypeEnum as Kind;
use overlay_api::types::NetworkInfo;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    super::{Tested, fake},
    engine::FakeDocker,
    objects::{Container, Endpoint, Network, NetworkIndex, address, network_id},
};
use crate::{
    driver::{DriverError, DriverResult, network::network_of},
    options::Options,
    wire::{ADDRESS_SPACE, CreateNetwork, GENERIC},
};

/// The last byte of each network's fixed address.
const FIXED_HOST: u8 = 250;

fn request<T: DeserializeOwned>(body: Value) -> T {
    serde_json::from_value(body).expect("a request")
}

fn network_request<T: DeserializeOwned>(index: NetworkIndex, options: &Value) -> T {
    let [pool, gateway] = [0, 1].map(|host| address(index, host) + "/24");
    let pools = json!([{ "AddressSpace": ADDRESS_SPACE, "Pool": pool, "Gateway": gateway }]);
    request(json!({ "NetworkID": network_id(index), "Options": options, "IPv4Data": pools }))
}

impl FakeDocker {
    fn driver(&self) -> DriverResult<Arc<Tested>> {
        self.state().driver.clone().ok_or_else(|| DriverError::Unavailable("plugin not found".into()))
    }

    /// The driver, unless this call is lost.
    fn unreliable_driver(&self) -> Option<Arc<Tested>> {
        let mut state = self.state();
        let Some(left) = state.lost_calls.checked_sub(1) else { return state.driver.clone() };
        state.lost_calls = left;
        None
    }

    /// Does what the driver's server does with an error.
    fn recorded<T>(&self, result: DriverResult<T>) -> DriverResult<T> {
        if let (Err(error), Ok(driver)) = (&result, self.driver()) {
            driver.record_error(error);
        }
        result
    }

    pub(super) fn container(&self, id: &str) -> Container {
        self.state().containers[id].clone()
    }

    /// Changes a container, and writes its checkpoint.
    pub(super) fn change(&self, id: &str, change: impl FnOnce(&mut Container)) {
        let mut state = self.state();
        let dir = state.data_root.join("containers").join(id);
        let container = state.containers.entry(id.to_owned()).or_default();
        change(container);
        let checkpoint = container.inspected();
        fs::create_dir_all(&dir).expect("created");
        fs::write(dir.join("config.v2.json"), checkpoint.to_string()).expect("written");
        fs::write(dir.join("hostconfig.json"), checkpoint["HostConfig"].to_string()).expect("written");
    }

    /// Creates the networks that are not allocated yet. Only a swarm keeps a network whose creation fails.
    pub(super) async fn allocate_networks(&self) {
        let networks = self.state().networks.clone();
        for (index, _) in networks.into_iter().filter(|(_, it)| it.options.is_none()) {
            let allocated = self.recorded(self.allocate(index).await);
            let mut state = self.state();
            match allocated {
                Ok(network) => _ = state.networks.insert(index, network),
                Err(_) if state.is_swarm => {}
                Err(_) => _ = state.networks.remove(&index),
            }
            state.emit(Kind::NETWORK);
        }
    }

    async fn allocate(&self, index: NetworkIndex) -> DriverResult<Network> {
        let driver = self.driver()?;
        let pool_id =
            driver.request_pool(request(json!({ "Pool": address(index, 0) + "/24" }))).await?.pool_id;
        if self.state().is_swarm {
            let allocated =
                driver.allocate_network(network_request(index, &json!({ "publish": "" }))).await?;
            return Ok(Network { pool_id, options: Some(allocated.options), is_local: false });
        }
        let options = json!({ "publish": "", "network": network_id(index) });
        driver.create_network(network_request(index, &json!({ GENERIC: options }))).await?;
        Ok(Network { pool_id, options: Some(request(options)), is_local: true })
    }

    /// A network as the node of a task creates it.
    pub(super) fn created_elsewhere(&self, index: NetworkIndex) -> NetworkInfo {
        let options = json!({ GENERIC: self.state().networks[&index].options });
        let create: CreateNetwork = network_request(index, &options);
        let options = Options::from_network_options(&create.options).expect("valid options");
        fake::info(&network_of(&create.network_id, &options, &create.ipv4_data, &[]).expect("a network"))
    }

    pub(super) async fn remove_network(&self, index: NetworkIndex) -> DriverResult<()> {
        let driver = self.driver()?;
        let Some(network) = self.state().networks.remove(&index) else { return Ok(()) };
        driver.delete_network(network_request(index, &Value::Null)).await?;
        if self.state().is_swarm {
            driver.free_network(network_request(index, &Value::Null)).await?;
        }
        self.state().emit(Kind::NETWORK);
        driver.release_pool(&request(json!({ "PoolID": network.pool_id })))
    }

    /// Starts a container. `mac` is its MAC address in its first network. No event follows a failure.
    pub(super) async fn start(&self, id: &str, mut mac: Option<String>) -> DriverResult<()> {
        if self.state().containers.get(id).is_none_or(|it| it.is_running) {
            return Ok(());
        }
        for network in self.container(id).networks {
            if let Err(error) = self.join(id, network, mac.take()).await {
                self.leave_all(id).await;
                self.change(id, |it| it.error = error.to_string());
                return Err(error);
            }
        }
        self.change(id, |it| {
            it.is_running = true;
            it.has_run = true;
            it.was_stopped_manually = false;
            it.error.clear();
        });
        self.state().emit(Kind::CONTAINER);
        Ok(())
    }

    pub(super) async fn exit(&self, id: &str) {
        self.leave_all(id).await;
        self.change(id, |it| it.is_running = false);
        self.state().emit(Kind::CONTAINER);
    }

    pub(super) async fn join(
        &self,
        id: &str,
        network: NetworkIndex,
        mac: Option<String>,
    ) -> DriverResult<()> {
        let before = self.container(id);
        self.state().locked = Some(id.to_owned());
        let created = self.recorded(self.create_endpoint(&before, network, mac).await);
        self.state().locked = None;
        let endpoint = created?;
        self.change(id, |it| {
            it.networks.insert(network);
            it.endpoints.insert(network, endpoint);
        });
        self.move_ports(&before, || self.driver().ok()).await;
        Ok(())
    }

    async fn create_endpoint(
        &self,
        container: &Container,
        index: NetworkIndex,
        mac: Option<String>,
    ) -> DriverResult<Endpoint> {
        let driver = self.driver()?;
        let network = self.state().networks[&index].clone();
        if !network.is_local {
            driver.create_network(network_request(index, &json!({ GENERIC: network.options }))).await?;
            self.state().networks.entry(index).or_default().is_local = true;
        }
        let fixed = if container.flags.has_fixed_ip { address(index, FIXED_HOST) } else { String::new() };
        let ip = driver
            .request_address(request(json!({ "PoolID": network.pool_id, "Address": fixed })))
            .await?
            .address;
        let id = self.state().new_id();
        let interface = json!({ "Address": ip, "MacAddress": mac.clone().unwrap_or_default() });
        let body = json!({ "NetworkID": network_id(index), "EndpointID": id, "Interface": interface });
        let created = driver.create_endpoint(request(body.clone())).await?;
        driver.join(&request(body))?;
        Ok(Endpoint { id, ip: ip.replace("/24", ""), mac: mac.unwrap_or(created.interface.mac_address) })
    }

    /// Moves a container's ports to the endpoint that now has its default route.
    async fn move_ports(&self, before: &Container, driver: impl Fn() -> Option<Arc<Tested>> + Send) {
        let ports = before.flags.has_port.then(|| json!([{ "Proto": 6, "Port": 80, "HostPort": 8080 }]));
        let body = |it: &Endpoint| json!({ "EndpointID": it.id, "Options": { "com.docker.network.portmap": ports } });
        let [from, to] =
            [before, &self.container(&before.id)].map(|it| it.endpoints.values().next().map(body));
        if from == to {
            return;
        }
        if let Some(from) = from
            && let Some(driver) = driver()
        {
            let _logged = self.recorded(driver.unpublish(request(from)).await);
        }
        if let Some(to) = to
            && let Some(driver) = driver()
        {
            let _logged = self.recorded(driver.publish(request(to)).await);
        }
    }

    pub(super) async fn leave(&self, id: &str, network: NetworkIndex) {
        let before = self.container(id);
        let Some(endpoint) = before.endpoints.get(&network) else { return };
        self.change(id, |it| _ = it.endpoints.remove(&network));
        self.move_ports(&before, || self.unreliable_driver()).await;
        if let Some(driver) = self.unreliable_driver() {
            let _logged = driver.delete_endpoint(request(json!({ "EndpointID": endpoint.id }))).await;
        }
    }

    async fn leave_all(&self, id: &str) {
        for network in self.container(id).networks.into_iter().rev() {
            self.leave(id, network).await;
        }
    }
}
