//! A UDP server that replies with its container's name.

use std::{
    net::{IpAddr, Ipv6Addr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use anyhow::{Context as _, Result};

use crate::{Netns, load::spawn_high_priority};

/// The UDP port the servers listen on.
const PORT: u16 = 7007;
/// Timeout for one reply.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);
/// The number of requests to send before giving up.
const TRIES: usize = 3;

/// Replies to every datagram with its name, until dropped.
#[derive(Debug)]
pub struct IdentityServer {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl IdentityServer {
    /// Starts a server in `netns` that replies with `name`.
    pub fn serve(netns: &Netns, name: &str) -> Result<Self> {
        let socket = netns
            .bind_udp((Ipv6Addr::UNSPECIFIED, PORT))
            .with_context(|| format!("cannot listen in {}", netns.name()))?;
        socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
        let stop = Arc::new(AtomicBool::new(false));
        let (stopped, name) = (Arc::clone(&stop), name.to_owned());
        let thread = spawn_high_priority(move || {
            while !stopped.load(Ordering::Relaxed) {
                if let Ok((_, from)) = socket.recv_from(&mut [0; 16]) {
                    // If the reply cannot be sent, the client retries.
                    let _ = socket.send_to(name.as_bytes(), from);
                }
            }
        });
        Ok(Self { stop, thread: Some(thread) })
    }

    /// Queries the server at `to` from `netns`. Returns its name, or `None` if there is no reply.
    pub fn query(netns: &Netns, to: IpAddr) -> Result<Option<String>> {
        let socket = netns
            .enter(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)))?
            .with_context(|| format!("cannot open a socket in {}", netns.name()))?;
        socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
        let to = match to {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        let mut reply = [0; 64];
        for _ in 0..TRIES {
            // A missing route counts as no reply.
            if socket.send_to(b"?", (to, PORT)).is_ok()
                && let Ok((length, _)) = socket.recv_from(&mut reply)
            {
                return Ok(Some(String::from_utf8_lossy(&reply[..length]).into_owned()));
            }
        }
        Ok(None)
    }
}

impl Drop for IdentityServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic in it was printed when it happened.
            let _ = thread.join();
        }
    }
}
