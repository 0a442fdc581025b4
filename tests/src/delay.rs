//! Delays the frames of one host of a lab, in kernels without netem: they cross two TAP devices and a queue in this process.

use std::{
    collections::VecDeque,
    fs::File,
    io::{Read as _, Write as _},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use overlay_lab::Underlay;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{Mode, OFlags},
    ioctl::{IntegerSetter, Opcode, Updater, ioctl, opcode},
};

const TUNSETIFF: Opcode = opcode::write::<i32>(b'T', 202);
const TUNSETOFFLOAD: Opcode = opcode::write::<u32>(b'T', 208);
/// `IFF_TAP | IFF_NO_PI | IFF_VNET_HDR`.
const FLAGS: u16 = 0x5002;
/// `TUN_F_CSUM | TUN_F_TSO4 | TUN_F_TSO6`: like virtio-net, the devices segment TCP but not VXLAN.
const OFFLOADS: usize = 7;
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);

/// The delay. Without it, the host is cut off.
pub struct Delay(Arc<AtomicBool>);

impl Delay {
    /// Adds a round-trip time at a port of the underlay's bridge.
    pub fn insert(underlay: &Underlay, port: &str, round_trip: Duration) -> Result<Self> {
        let taps = underlay.netns.enter(|| anyhow::Ok([tap("near")?, tap("far")?]))??;
        underlay.netns.ip("link add delayed up type bridge mcast_snooping 0")?;
        // A bridge without an address of its own would adopt that of a new port.
        let address = underlay.netns.ip(&format!("-brief link show {}", Underlay::BRIDGE))?;
        let address = address.split_whitespace().nth(2).unwrap_or_default();
        underlay.netns.ip(&format!("link set {} address {address}", Underlay::BRIDGE))?;
        // That address may have been the port's, and the new bridge would keep the frames for it.
        underlay.netns.ip(&format!("link set {port} address 02:00:00:00:de:1a"))?;
        // A firewall in this namespace must see each packet only once.
        for table in ["iptables", "ip6tables"] {
            let _without_br_netfilter =
                underlay.netns.sysctl(&format!("net/bridge/bridge-nf-call-{table}"), "0");
        }
        for (device, bridge) in [("near", Underlay::BRIDGE), ("far", "delayed"), (port, "delayed")] {
            underlay.netns.ip(&format!("link set {device} master {bridge} txqueuelen 20000 up"))?;
        }
        let is_done = Arc::new(AtomicBool::new(false));
        let delay = Self(Arc::clone(&is_done));
        thread::spawn(move || relay(&taps, round_trip / 2, &is_done));
        Ok(delay)
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn tap(name: &str) -> Result<File> {
    let tun =
        rustix::fs::open("/dev/net/tun", OFlags::RDWR | OFlags::CLOEXEC | OFlags::NONBLOCK, Mode::empty())?;
    let mut request = [0_u8; 40];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[16..18].copy_from_slice(&FLAGS.to_ne_bytes());
    // SAFETY: this opcode reads and writes a `struct ifreq`, which has 40 bytes.
    let attach = unsafe { Updater::<TUNSETIFF, _>::new(&mut request) };
    // SAFETY: this opcode takes its argument by value.
    let offload = unsafe { IntegerSetter::<TUNSETOFFLOAD>::new_usize(OFFLOADS) };
    // SAFETY: the descriptor is that of the driver that defines the opcode.
    unsafe { ioctl(&tun, attach) }?;
    // SAFETY: as above.
    unsafe { ioctl(&tun, offload) }?;
    Ok(tun.into())
}

fn relay([near, far]: &[File; 2], delay: Duration, is_done: &AtomicBool) {
    let (mut queue, mut buffer) = (VecDeque::new(), vec![0; 1 << 17]);
    while !is_done.load(Ordering::Relaxed) {
        for (mut from, to) in [(near, far), (far, near)] {
            while let Ok(length) = from.read(&mut buffer) {
                queue.push_back((Instant::now() + delay, to, buffer[..length].to_vec()));
            }
        }
        while let Some((_, mut to, frame)) = queue.pop_front_if(|(due, ..)| *due <= Instant::now()) {
            let _lost = to.write(&frame);
        }
        let pause =
            queue.front().map_or(IDLE_TIMEOUT, |(due, ..)| due.saturating_duration_since(Instant::now()));
        let mut taps = [near, far].map(|tap| PollFd::new(tap, PollFlags::IN));
        let _interrupted = poll(&mut taps, Timespec::try_from(pause).ok().as_ref());
    }
}
