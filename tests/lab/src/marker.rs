//! Waits for frames in flight by sending marker packets after them.

use std::{
    net::{Ipv4Addr, UdpSocket},
    time::Duration,
};

use anyhow::Result;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::{Netns, Receive as _, hang_timeout};

/// A frame, the neighbour resolution before it and its reply cross fewer devices than this.
const MAX_HOPS: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(5);

impl Netns {
    /// Returns once the frames that are in flight in any namespace have arrived or were dropped.
    ///
    /// Veths and loopback devices share one queue for each CPU, the backlog. So a loopback marker arrives
    /// after every earlier frame has made a hop, even where the path under test drops everything. It does not
    /// wait for WireGuard, a qdisc or a process.
    pub fn await_marker(&self) -> Result<()> {
        self.enter(|| {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
            socket.connect(socket.local_addr()?)?;
            socket.set_read_timeout(Some(hang_timeout(TIMEOUT)))?;
            let cpus = sched_getaffinity(None)?;
            for cpu in (0..CpuSet::MAX_CPU).filter(|cpu| cpus.is_set(*cpu)) {
                let mut only = CpuSet::new();
                only.set(cpu);
                sched_setaffinity(None, &only)?;
                for _ in 0..MAX_HOPS {
                    socket.send(&[0])?;
                    socket.receive(&mut [0])?;
                }
            }
            Ok(())
        })?
    }
}
