//! TCP transfers in which every byte is compared, and no two streams are alike.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{Netns, Random, hang_timeout, uninterrupted};

const CHUNK: usize = 128 << 10;
/// Each stream is a run of these bytes from its own offset.
static BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut random = Random::new(1);
    (0..1 << 17).flat_map(|_| random.next().to_le_bytes()).collect()
});

/// Both ends of a connection.
pub struct Pair {
    client: TcpStream,
    server: TcpStream,
}

/// Listens on a port in both families.
pub fn listen(netns: &Netns, port: u16) -> TcpListener {
    netns.listen_tcp((Ipv6Addr::UNSPECIFIED, port)).expect("listening")
}

impl Pair {
    pub fn open(client: &Netns, to: SocketAddr, listener: &TcpListener) -> Self {
        let timeout = hang_timeout(Duration::from_secs(10));
        let client =
            client.enter(|| TcpStream::connect_timeout(&to, timeout)).expect("entered").expect("connected");
        let (server, peer) = listener.accept().expect("accepted");
        assert_eq!(peer.ip().to_canonical(), client.local_addr().expect("bound").ip());
        let pair = Self { client, server };
        pair.set_timeout(timeout);
        pair
    }

    /// Sets how long a transfer may stall.
    pub fn set_timeout(&self, timeout: Duration) {
        for stream in [&self.client, &self.server] {
            stream.set_read_timeout(Some(timeout)).and(stream.set_write_timeout(Some(timeout))).expect("set");
        }
    }

    /// Marks the IPv4 packets of both ends.
    #[must_use]
    pub fn with_dscp(self, dscp: u8) -> Self {
        for stream in [&self.client, &self.server] {
            rustix::net::sockopt::set_ip_tos(stream, dscp << 2).expect("set");
        }
        self
    }

    /// Sends these numbers of bytes from the client and from the server at once. Returns the longest pause of a receiver.
    pub fn transfer(&self, seed: u64, [up, down]: [usize; 2]) -> io::Result<Duration> {
        let directions =
            [(&self.client, &self.server, 2 * seed, up), (&self.server, &self.client, 2 * seed + 1, down)];
        thread::scope(|scope| {
            let threads = directions.map(|(from, to, seed, len)| {
                (scope.spawn(move || send(from, seed, len)), scope.spawn(move || receive(to, seed, len)))
            });
            threads.into_iter().try_fold(Duration::ZERO, |longest, (sender, receiver)| {
                let stall = receiver.join().expect("no panic")?;
                sender.join().expect("no panic").map(|()| longest.max(stall))
            })
        })
    }

    /// Sends from the client without a pause while `work` runs.
    pub fn stream_while<T>(&self, work: impl FnOnce() -> T) -> T {
        const BLOCK: usize = 1 << 20;
        let is_done = AtomicBool::new(false);
        let result = thread::scope(|scope| {
            scope.spawn(|| {
                let mut client = &self.client;
                while !is_done.load(Ordering::Relaxed) {
                    client.write_all(&[1]).and_then(|()| send(client, 1, BLOCK)).expect("sent");
                }
                client.write_all(&[0]).expect("sent");
            });
            scope.spawn(|| {
                let (mut server, mut has_more) = (&self.server, [0]);
                while server.read_exact(&mut has_more).map(|()| has_more == [1]).expect("received") {
                    receive(server, 1, BLOCK).expect("intact");
                }
            });
            let result = catch_unwind(AssertUnwindSafe(work));
            is_done.store(true, Ordering::Relaxed);
            result
        });
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

fn chunks(seed: u64, len: usize) -> impl Iterator<Item = &'static [u8]> {
    let mut random = Random::new(seed);
    (0..len).step_by(CHUNK).map(move |done| {
        let offset = random.below((BYTES.len() - CHUNK) as u64) as usize;
        &BYTES[offset..][..CHUNK.min(len - done)]
    })
}

fn send(mut to: &TcpStream, seed: u64, len: usize) -> io::Result<()> {
    chunks(seed, len).try_for_each(|chunk| to.write_all(chunk))
}

fn receive(mut from: &TcpStream, seed: u64, len: usize) -> io::Result<Duration> {
    let (mut buffer, mut longest) = (vec![0; CHUNK], Duration::ZERO);
    for mut expected in chunks(seed, len) {
        while !expected.is_empty() {
            let start = Instant::now();
            let count = uninterrupted(|| from.read(&mut buffer[..expected.len()]))?;
            longest = longest.max(start.elapsed());
            let (now, later) = expected.split_at(count);
            if count == 0 || buffer[..count] != *now {
                return Err(io::Error::other("the stream has ended early, or has other bytes"));
            }
            expected = later;
        }
    }
    Ok(longest)
}
