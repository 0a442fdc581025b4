//! The swarm of a lab: its nodes, its plugin, its services.

use std::{net::Ipv4Addr, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};

use super::{CONVERGE_TIMEOUT, Container, DockerLab, Engine};
use crate::{map_parallel, until};

impl DockerLab {
    /// The first engine, which manages the swarm.
    pub fn manager(&self) -> Result<&Engine> {
        self.engine(0)
    }

    /// Forms a swarm of the engines, with the first as the manager.
    pub fn form_swarm(&self) -> Result<()> {
        self.init(&[])?;
        (1..self.engines.len()).try_for_each(|host| self.join(host))
    }

    /// Like `form_swarm`, with separate data path `addresses` and a data path port.
    pub fn form_swarm_over(&self, addresses: &[Ipv4Addr], port: u16) -> Result<()> {
        let addresses = addresses.iter().map(Ipv4Addr::to_string).collect::<Vec<_>>();
        let (first, others) = addresses.split_first().context("the lab has no host")?;
        self.init(&["--data-path-addr", first, "--data-path-port", &port.to_string()])?;
        let mut others = others.iter().enumerate();
        others.try_for_each(|(host, address)| self.join_by(host + 1, &["--data-path-addr", address]))
    }

    fn init(&self, options: &[&str]) -> Result<()> {
        let manager = self.manager()?;
        let address = manager.address.to_string();
        manager.docker(&[&["swarm", "init", "--advertise-addr", &address], options].concat())?;
        manager.wait_gossip()
    }

    /// Starts all engines of a stopped swarm, the manager last, and waits until they respond.
    ///
    /// A manager accepts workers a moment before it starts to gossip. A worker that joins in that gap has no gossip
    /// peer and retries only after a minute (libnetwork's `rejoinInterval`), during which names do not resolve between
    /// it and the others. So the workers are blocked from the manager until it gossips.
    pub fn start_swarm(&self) -> Result<()> {
        let (manager, workers) = self.engines.split_first().context("the lab has no host")?;
        let refuse = |worker: &Engine, how: &str| {
            let port = ["--protocol", "tcp", "--dport", "2377", "--jump", "REJECT"];
            worker.run(&[&["iptables", "--wait", how, "OUTPUT"], &port[..]].concat()).map(drop)
        };
        workers.iter().try_for_each(|worker| refuse(worker, "--insert"))?;
        self.engines.iter().rev().try_for_each(Engine::start)?;
        manager.wait_gossip()?;
        workers.iter().try_for_each(|worker| refuse(worker, "--delete"))?;
        self.engines.iter().try_for_each(Engine::wait)
    }

    /// Joins an engine to the swarm as a worker, and waits until the manager reports it as ready.
    pub fn join(&self, host: usize) -> Result<()> {
        self.join_by(host, &[])
    }

    fn join_by(&self, host: usize, options: &[&str]) -> Result<()> {
        let (manager, engine) = (self.manager()?, self.engine(host)?);
        let token = manager.docker(&["swarm", "join-token", "--quiet", "worker"])?;
        let address = engine.address.to_string();
        let to = format!("{}:2377", manager.address);
        let join = ["swarm", "join", "--advertise-addr", &address, "--token", &token];
        engine.docker(&[&join[..], options, &[&to]].concat())?;
        self.wait_ready(host)
    }

    /// Waits until the manager reports a node as ready.
    pub fn wait_ready(&self, host: usize) -> Result<()> {
        let engine = self.engine(host)?;
        let id = engine.node_id()?;
        until(&format!("{} is ready", engine.name), CONVERGE_TIMEOUT, || {
            let nodes = self.manager()?.docker(&["node", "ls", "--format", "{{.ID}} {{.Status}}"])?;
            ensure!(nodes.lines().any(|line| line == format!("{id} Ready")), "the nodes are {nodes:?}");
            Ok(())
        })
    }

    /// Removes an engine from the swarm and from the manager's node list.
    pub fn leave(&self, host: usize) -> Result<()> {
        let engine = self.engine(host)?;
        let id = engine.node_id()?;
        engine.docker(&["swarm", "leave"])?;
        until(&format!("{} is removed", engine.name), CONVERGE_TIMEOUT, || {
            self.manager()?.docker(&["node", "rm", "--force", &id])
        })?;
        Ok(())
    }

    /// Creates and enables a managed plugin from a directory on every engine.
    pub fn plugin_install(&self, dir: &Path, name: &str) -> Result<()> {
        let done = map_parallel(&self.engines, self.engines.len(), |engine| -> Result<()> {
            engine.create_plugin(dir, name)?;
            engine.docker(&["plugin", "enable", name])?;
            Ok(())
        });
        done.into_iter().collect()
    }

    /// Waits until the manager knows that every node has the plugin. Until then it schedules no task that needs it.
    pub fn plugin_known(&self, name: &str) -> Result<()> {
        let plugins = "{{range .Description.Engine.Plugins}}{{.Name}} {{end}}";
        until("the manager sees the plugin on every node", CONVERGE_TIMEOUT, || {
            for engine in &self.engines {
                let known =
                    self.manager()?.docker(&["node", "inspect", "--format", plugins, &engine.node_id()?])?;
                ensure!(known.split(' ').any(|known| known == name), "{} has {known}", engine.name);
            }
            Ok(())
        })
    }

    /// Creates an attachable network with the lab's driver; `options` precede the name.
    pub fn network_create(&self, name: &str, options: &[&str]) -> Result<String> {
        let create = ["network", "create", "--driver", &self.driver, "--attachable"];
        let id = self.manager()?.docker(&[&create[..], options, &[name]].concat())?;
        // The allocator may still be waiting for earlier leases.
        if options.contains(&"--ipam-driver") {
            self.wait_found(name)?;
        }
        Ok(id)
    }

    /// Docker 29.7 finds a network only after the leader has allocated it.
    fn wait_found(&self, network: &str) -> Result<()> {
        until(&format!("Docker finds network {network}"), CONVERGE_TIMEOUT, || {
            self.manager()?.docker(&["network", "inspect", network]).map(drop)
        })
    }

    /// Removes a stack. `docker stack rm` removes the networks right after the services, and fails if the manager has not yet
    /// marked the tasks for removal.
    pub fn stack_remove(&self, name: &str) -> Result<()> {
        until(&format!("stack {name} can be removed"), CONVERGE_TIMEOUT, || {
            self.manager()?.docker(&["stack", "rm", name]).map(drop)
        })
    }

    /// Removes a network and waits until the manager no longer lists it.
    pub fn network_remove(&self, name: &str) -> Result<()> {
        let manager = self.manager()?;
        // Nodes take a while to report that they no longer use it.
        until(&format!("network {name} can be removed"), CONVERGE_TIMEOUT, || {
            manager.docker(&["network", "rm", name])
        })?;
        until(&format!("network {name} is gone"), CONVERGE_TIMEOUT, || {
            let names = manager.docker(&["network", "ls", "--format", "{{.Name}}"])?;
            ensure!(!names.lines().any(|line| line == name), "the networks are {names:?}");
            Ok(())
        })
    }

    /// Creates a service on a network, without waiting. `options` precede the image; `image` may be followed by a
    /// command.
    pub fn service_create(&self, name: &str, network: &str, options: &[&str], image: &[&str]) -> Result<()> {
        let create = ["service", "create", "--detach", "--no-resolve-image", "--name", name];
        // No VIP, so the name resolves to the tasks. The grace period is short because commands such as `sleep` ignore
        // SIGTERM.
        let usual = ["--network", network, "--endpoint-mode", "dnsrr", "--stop-grace-period", "1s"];
        let quick = ["--restart-delay", "100ms", "--update-monitor", "500ms"];
        self.wait_found(network)?;
        self.manager()?.docker(&[&create[..], &usual, &quick, options, image].concat())?;
        Ok(())
    }

    /// Runs `docker service update` with these options, without waiting.
    pub fn service_update(&self, name: &str, options: &[&str]) -> Result<()> {
        let update = [&["service", "update", "--detach"], options, &[name]].concat();
        self.update_service(&update)
    }

    /// The state of a service's last update, such as `paused` or `completed`; empty if it has had none.
    pub fn update_state(&self, name: &str) -> Result<String> {
        let format = "{{if .UpdateStatus}}{{.UpdateStatus.State}}{{end}}";
        self.manager()?.docker(&["service", "inspect", "--format", format, name])
    }

    /// Waits until a service's last update is complete.
    pub fn wait_updated(&self, name: &str, limit: Duration) -> Result<()> {
        until("the update is complete", limit, || {
            let state = self.update_state(name)?;
            ensure!(state == "completed", "it is {state}");
            Ok(())
        })
    }

    /// Scales a service. It does not wait.
    pub fn service_scale(&self, name: &str, count: usize) -> Result<()> {
        self.update_service(&["service", "scale", "--detach", &format!("{name}={count}")])
    }

    /// Runs a command that updates a service. It is retried, because the manager rejects it ("update out of sequence")
    /// if the service changed after the command read it, for example through the progress of an earlier update.
    fn update_service(&self, words: &[&str]) -> Result<()> {
        until("the service is changed", CONVERGE_TIMEOUT, || self.manager()?.docker(words)).map(drop)
    }

    /// The running containers of a service, in host order.
    pub fn tasks(&self, service: &str) -> Result<Vec<Container>> {
        self.with_label(&format!("com.docker.swarm.service.name={service}"))
    }

    /// The running containers with a label, on all engines.
    pub fn with_label(&self, label: &str) -> Result<Vec<Container>> {
        let filter = format!("label={label}");
        let mut found = Vec::new();
        for (host, engine) in self.engines.iter().enumerate() {
            found.extend(engine.containers(host, &filter)?);
        }
        Ok(found)
    }

    /// Waits until `count` tasks of a service are running and `count` are desired.
    pub fn wait_tasks(&self, service: &str, count: usize) -> Result<Vec<Container>> {
        let waited = until(&format!("{count} tasks of {service}"), 2 * CONVERGE_TIMEOUT, || {
            let format = "{{.Name}} {{.Replicas}}";
            let services = self.manager()?.docker(&["service", "ls", "--format", format])?;
            let expected = format!("{service} {count}/{count}");
            ensure!(services.lines().any(|line| line == expected), "the services are {services:?}");
            let tasks = self.tasks(service)?;
            ensure!(tasks.len() == count, "{} run", tasks.len());
            Ok(tasks)
        });
        waited.with_context(|| {
            let format = "{{.Name}} {{.Node}} {{.CurrentState}} {{.Error}}";
            let ps = ["service", "ps", "--no-trunc", "--format", format, service];
            let details = self.manager().and_then(|manager| {
                let tasks = manager.docker(&ps)?;
                Ok(format!("{tasks}\nthe manager's log:\n{}", manager.log_tail()))
            });
            details.unwrap_or_else(|error| format!("{error:#}"))
        })
    }
}
