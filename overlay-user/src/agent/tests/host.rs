//! A host in memory, whose calls can be made to fail.

mod netfilter;
mod network;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex, MutexGuard},
};

use overlay_bpf::Bpf;
use overlay_host::{
    firewall::{GatewaySource, Rules},
    netlink::{host_routes::Routes, links::Link},
};
use overlay_model::{
    datapath::{Datapath, DatapathError, DropCount, ProgramInfo, fake::Fake},
    tables::{Ifindex, Program, Tables, event::Framing, plan::Op},
};

use crate::agent::edge::Programs;

pub(super) const NIC: Ifindex = Ifindex(2);

/// What outlives an agent.
#[derive(Default)]
pub(super) struct Kernel {
    pub(super) links: BTreeMap<Ifindex, Link>,
    pub(super) last_ifindex: u32,
    pub(super) datapath: Fake,
    /// Whether the programs that are loaded on demand are still being loaded.
    pub(super) is_loading: bool,
    pub(super) routes: Routes,
    pub(super) rules: Rules,
    pub(super) gateway_sources: Vec<GatewaySource>,
    pub(super) generation: u32,
    /// The devices that the other firewalls accept, and that the routing rules exempt.
    pub(super) accepted: Vec<String>,
    pub(super) exempt: Vec<String>,
    pub(super) route_localnet: BTreeSet<String>,
    /// Whether the agent has turned IPv4 forwarding on, and whether an administrator has.
    pub(super) forwards: bool,
    pub(super) is_router: bool,
    /// The number of calls that succeed before one fails.
    pub(super) fails_after: Option<u8>,
}

impl Kernel {
    pub(super) fn index(&self, name: &str) -> Option<Ifindex> {
        self.links.values().find(|link| link.name == name).map(|link| link.ifindex)
    }

    /// Creates a device unless it exists.
    pub(super) fn device(&mut self, name: &str) -> &mut Link {
        let ifindex = self.index(name).unwrap_or_else(|| {
            self.last_ifindex += 1;
            Ifindex(self.last_ifindex)
        });
        self.links.entry(ifindex).or_insert_with(|| Link {
            ifindex,
            name: name.to_owned(),
            kind: None,
            mac: None,
            framing: Some(Framing::Ethernet),
            mtu: 1500,
            up: true,
            arp: false,
            operational: true,
            peer: None,
            controller: None,
            vxlan: None,
        })
    }

    pub(super) fn flush_ruleset(&mut self) {
        (self.rules, self.accepted) = Default::default();
        self.generation += 1;
    }

    /// Deletes a device with its peer, and what refers to them.
    pub(super) fn delete(&mut self, ifindex: Ifindex) {
        let Some(link) = self.links.remove(&ifindex) else { return };
        self.routes.retain(|route, _| route.device != ifindex);
        self.datapath.tables.hooks.retain(|hook| hook.ifindex != ifindex);
        self.route_localnet.remove(&link.name);
        if let Some(peer) = link.peer {
            self.delete(peer);
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct FakeHost(Arc<Mutex<Kernel>>);

impl FakeHost {
    pub(super) fn kernel(&self) -> MutexGuard<'_, Kernel> {
        self.0.lock().expect("not poisoned")
    }

    /// Starts a call that may fail.
    fn call(&self) -> io::Result<MutexGuard<'_, Kernel>> {
        let mut kernel = self.kernel();
        let left = kernel.fails_after;
        kernel.fails_after = left.and_then(|left| left.checked_sub(1));
        if left == Some(0) { Err(io::Error::other("injected failure")) } else { Ok(kernel) }
    }

    fn bpf_call(&self) -> Result<MutexGuard<'_, Kernel>, DatapathError> {
        self.call().map_err(|source| DatapathError::Kernel { action: "use a map".into(), source })
    }
}

impl Datapath for FakeHost {
    fn read(&mut self) -> Result<Tables, DatapathError> {
        self.bpf_call()?.datapath.read()
    }

    fn apply(&mut self, op: &Op) -> Result<(), DatapathError> {
        let mut kernel = self.bpf_call()?;
        if let Op::Attach(hook) = op {
            if !kernel.links.contains_key(&hook.ifindex) {
                return Err(DatapathError::DeviceGone { ifindex: hook.ifindex });
            }
            if kernel.is_loading && matches!(hook.program, Program::FromDns | Program::FromWireguard) {
                return Err(DatapathError::Loading);
            }
        }
        kernel.datapath.apply(op)
    }

    fn drops(&mut self) -> Result<Vec<DropCount>, DatapathError> {
        self.kernel().datapath.drops()
    }

    fn programs(&mut self) -> Result<Vec<ProgramInfo>, DatapathError> {
        self.kernel().datapath.programs()
    }
}

impl Programs for FakeHost {
    fn bpf(&self) -> Option<&Bpf> {
        None
    }

    fn bpf_mut(&mut self) -> Option<&mut Bpf> {
        None
    }

    fn into_bpf(self: Box<Self>) -> Option<Bpf> {
        None
    }
}
