//! The actions that replace a host, which may be the founder.

use super::{History, SETTLE, connected};

impl History {
    /// Replaces a host with a new member, which may take over its name and its address.
    pub(super) async fn replace(&mut self, host: usize, name: bool, address: bool) -> Result<(), String> {
        if !self.retire(host).await {
            return Ok(());
        }
        let new = self.install_like(host, name, address);
        self.add(new).await
    }

    /// Runs a second cluster with the name and the address of a host, as after `uninstall` and `cluster init`.
    pub(super) async fn refound(&mut self, host: usize) -> Result<(), String> {
        if !self.retire(host).await {
            return Ok(());
        }
        let rival = self.install_like(host, true, true);
        for token in self.world.found_rival(rival).await {
            self.hosts.iter().try_for_each(|member| self.world.offer(*member, &token))?;
        }
        self.world.offer(rival, &self.world.token(self.founder))?;
        self.world.run(SETTLE).await;
        if self.world.agent(rival).peers().await.len() > 1 {
            return Err("two clusters have merged".to_owned());
        }
        self.world.power_off(rival).await;
        let new = self.install_like(host, true, true);
        self.add(new).await
    }

    /// Removes a host for good, and returns whether it could. The founder needs a successor that has the current key.
    async fn retire(&mut self, host: usize) -> bool {
        if host == self.founder {
            if !self.world.running().contains(&host) {
                return false;
            }
            let peers = connected(&self.world, host).await;
            let Some(successor) = peers.into_iter().find(|peer| *peer != host) else { return false };
            self.founder = successor;
            self.backups.retain(|(of, ..)| *of != successor);
        }
        self.power_off(host).await;
        self.hosts.retain(|other| *other != host);
        self.world.run(SETTLE).await;
        true
    }

    fn install_like(&mut self, host: usize, name: bool, address: bool) -> usize {
        let old = &self.world.nodes[host];
        self.world.install(name.then(|| old.name.clone()), address.then_some(old.ip))
    }
}
