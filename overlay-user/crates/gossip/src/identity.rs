//! Changes of the node's name and address at run time.

use std::net::IpAddr;

use super::{
    handle::Gossip,
    join::{self, JoinError},
    options::Options,
};

impl Gossip {
    /// Updates this node's VTEP address, and the gossip address too if the two were equal.
    pub fn move_to(&self, ip: IpAddr) {
        let moved = self.options.send_if_modified(|options| {
            let former = options.vteps.first_mut().map(|vtep| std::mem::replace(vtep, ip));
            let follows = former == Some(options.address.ip()) && former != Some(ip);
            if follows {
                options.address.set_ip(ip);
            }
            follows
        });
        if moved {
            tracing::info!(address = %ip, "this node's address has changed; gossip moves to it");
            self.wake.notify_one();
        }
    }

    /// Renames this node. Its records are republished under the new name.
    ///
    /// # Errors
    ///
    /// Fails if another node has the name; this node then keeps its old one.
    pub async fn rename(&self, name: &str) -> Result<(), JoinError> {
        let before = self.options.borrow().clone();
        let renamed = Options { node: name.to_owned(), ..before.clone() };
        let mut engine = self.engine.lock().await;
        engine.shutdown().await;
        let joined = match join::join(&renamed, &self.host).await {
            Ok(joined) => {
                engine.replace(joined);
                self.options.send_modify(|options| options.node = renamed.node);
                Ok(())
            }
            Err(error) => {
                // If this fails too, the main loop keeps retrying.
                if let Ok(joined) = join::join(&before, &self.host).await {
                    engine.replace(joined);
                }
                Err(error)
            }
        };
        drop(engine);
        self.wake_on_update().await;
        self.changed.notify_one();
        joined
    }
}
