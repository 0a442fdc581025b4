//! The underlay that the agent last used. After a reboot the agent waits for it, because a VPN may start later, and the
//! default route would then lead container traffic past the VPN.

use std::{net::IpAddr, path::Path, time::Duration};

use overlay_host::netlink::{Host, UnderlayError, UnderlaySelect};
use overlay_model::{cluster::Vteps, config::Config, paths::state::UNDERLAY};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::vtep::VtepTracker;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The wait is logged once in this many polls.
const POLLS_PER_MESSAGE: u32 = 150;

/// The contents of `underlay.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Saved {
    /// The device that has the VTEP address.
    pub(super) device: String,
    pub(super) vtep: IpAddr,
    /// The addresses that the VTEP left because they were missing, and returns to. The oldest is first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) former: Vec<IpAddr>,
    /// The device's addresses when it last had the VTEP. Any other is new.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) addresses: Vec<IpAddr>,
}

impl Saved {
    pub(super) const fn new(device: String, vtep: IpAddr) -> Self {
        Self { device, vtep, former: Vec::new(), addresses: Vec::new() }
    }

    /// A damaged file counts as missing; the agent writes it again.
    pub(super) fn load(state_dir: &Path) -> Option<Self> {
        UNDERLAY.at(state_dir).read(|text| serde_json::from_slice(text).ok()).ok()?
    }

    pub(super) fn save(&self, state_dir: &Path) {
        if Self::load(state_dir).as_ref() == Some(self) {
            return;
        }
        let text = serde_json::to_vec(self).map_err(Into::into);
        if let Err(error) = text.and_then(|text| UNDERLAY.at(state_dir).write(&text)) {
            tracing::warn!(%error, "cannot save the underlay; after a reboot the agent will not wait for it");
        }
    }

    /// How the configuration selects this underlay; `None` if it names another one.
    fn selection(&self, config: &Config) -> Option<UnderlaySelect> {
        match (&config.node.underlay, config.node.vteps) {
            (Some(name), _) if *name == self.device => Some(UnderlaySelect::Device(name.clone())),
            (None, Some(vteps)) if vteps.contains(self.vtep) => Some(UnderlaySelect::Addresses(vteps)),
            _ => None,
        }
    }
}

/// The VTEP address of the previous run.
pub(in crate::agent) fn last_vtep(state_dir: &Path) -> Option<IpAddr> {
    Some(Saved::load(state_dir)?.vtep)
}

/// Waits until the underlay of the previous run is there, and keeps a detected VTEP address on it.
pub(in crate::agent) async fn wait_for_underlay(state_dir: &Path, config: &mut Config) -> anyhow::Result<()> {
    let Some(saved) = Saved::load(state_dir) else { return Ok(()) };
    let (host, mut tracker) = (Host::open()?, VtepTracker::resume(saved.clone(), config));
    for poll in 0_u32.. {
        let found = match (&mut tracker, saved.selection(config)) {
            (Some(tracker), _) => find(&host, tracker).await,
            (None, Some(select)) => host.underlay_link(&select, None).await.map(|link| link.vteps),
            (None, None) => break,
        };
        match found {
            Ok(vteps) => {
                if config.node.vtep_is_detected {
                    config.node.vteps = Some(vteps);
                }
                break;
            }
            Err(UnderlayError::Netlink(error)) => return Err(error.into()),
            Err(_) if poll.is_multiple_of(POLLS_PER_MESSAGE) => tracing::warn!(
                "waiting for the underlay, {} on {}; if this host has another one now, delete {} and restart the agent",
                saved.vtep,
                saved.device,
                state_dir.join(UNDERLAY.name).display()
            ),
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn find(host: &Host, tracker: &mut VtepTracker) -> Result<Vteps, UnderlayError> {
    let vtep = tracker.update(host).await?;
    Ok(host.underlay_link(&tracker.select(), Some(vtep.into())).await?.vteps)
}
