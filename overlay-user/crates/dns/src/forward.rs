//! Forwards a query to the host's resolvers, from the host's network namespace.

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use hickory_proto::{
    op::{Header, MessageType, Query, ResponseCode},
    serialize::binary::{BinDecodable as _, BinDecoder},
};
use overlay_common::dns::PORT;
use resolv_conf::{Config, ScopedIp};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    select,
    sync::Semaphore,
    time::{sleep, timeout},
};

/// How long a resolver has before the next one is asked too.
const HEAD_START: Duration = Duration::from_millis(800);
/// After this many queries in a row without a response, a resolver is asked last. It may have private names that the others
/// lack, so one slow lookup must not suffice.
const MAX_MISSES: u32 = 3;
/// After this time it is asked first again.
const DEMOTION: Duration = Duration::from_secs(10);
/// How many queries of one client the resolvers have at once. A default socket buffer holds about twice as many, so one client
/// cannot make a resolver drop the queries of others.
pub(crate) const MAX_IN_FLIGHT: usize = 128;
/// After how long a datagram is sent again.
const RETRANSMIT: Duration = Duration::from_secs(1);
/// The client gets SERVFAIL before Docker's resolver gives up, after 4 s.
const TIMEOUT: Duration = Duration::from_millis(3500);
/// A longer datagram does not fit any client's MTU, so its start is enough.
pub(crate) const MAX_DATAGRAM: usize = 1500;
/// glibc's `MAXNS`.
const MAX_RESOLVERS: usize = 3;

/// The resolvers in a `resolv.conf`. Without any, the C library uses the host itself.
pub(crate) fn resolvers(resolv_conf: &[u8]) -> Vec<SocketAddr> {
    let address = |server: &ScopedIp| match server {
        ScopedIp::V6(ip, Some(zone)) => {
            let index = zone.parse().ok().or_else(|| Some(overlay_host::netlink::device_index(zone)?.0));
            SocketAddrV6::new(*ip, PORT, 0, index.unwrap_or_default()).into()
        }
        ScopedIp::V4(_) | ScopedIp::V6(_, None) => SocketAddr::new(server.into(), PORT),
    };
    let (config, _ignored_lines) = Config::parse_with_errors(resolv_conf);
    let listed: Vec<_> = config.nameservers.iter().take(MAX_RESOLVERS).map(address).collect();
    if listed.is_empty() { vec![(Ipv4Addr::LOCALHOST, PORT).into()] } else { listed }
}

/// The resolvers that have stayed silent since a later one responded.
#[derive(Clone, Default)]
pub(crate) struct Outages(Arc<Mutex<BTreeMap<SocketAddr, Outage>>>);

struct Outage {
    misses: u32,
    last: Instant,
}

impl Outages {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Outage>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The order in which to ask these resolvers.
    pub(crate) fn ordered(&self, resolvers: &[SocketAddr], now: Instant) -> Vec<SocketAddr> {
        let (all, mut ordered) = (self.lock(), resolvers.to_vec());
        let is_down = |outage: &Outage| outage.misses >= MAX_MISSES && now < outage.last + DEMOTION;
        ordered.sort_by_key(|resolver| all.get(resolver).is_some_and(is_down));
        ordered
    }

    /// Records the response of one of the resolvers that are `waiting`, and removes it and those before it from them.
    fn record(&self, resolver: SocketAddr, waiting: &mut Vec<SocketAddr>) {
        let (mut all, last) = (self.lock(), Instant::now());
        let count = waiting.iter().position(|other| *other == resolver).map_or(0, |index| index + 1);
        for silent in waiting.drain(..count) {
            let misses = all.get(&silent).map_or(1, |outage| outage.misses.saturating_add(1));
            all.insert(silent, Outage { misses, last });
        }
        all.remove(&resolver);
    }
}

/// The first response that is not a failure, or else the last failure. `in_flight` is the client's.
pub(crate) async fn forward(
    query: &[u8],
    is_tcp: bool,
    resolvers: &[SocketAddr],
    in_flight: &Semaphore,
    outages: &Outages,
) -> Option<Vec<u8>> {
    let mut failure = None;
    let ask_in_turn = async {
        let _permit = in_flight.acquire().await.ok()?;
        let mut waiting = outages.ordered(resolvers, Instant::now());
        let (mut next, mut asked) = (waiting.clone().into_iter(), FuturesUnordered::new());
        loop {
            asked.extend(
                next.next()
                    .map(|resolver| async move { (resolver, exchange(query, is_tcp, resolver).await) }),
            );
            select! {
                result = asked.next() => match result? {
                    (resolver, Ok((response, code))) => {
                        outages.record(resolver, &mut waiting);
                        if !matches!(code, ResponseCode::ServFail | ResponseCode::Refused) {
                            return Some(response);
                        }
                        failure = Some(response);
                    }
                    (_, Err(error)) => tracing::debug!(%error, "a resolver does not respond"),
                },
                () = sleep(HEAD_START) => {}
            }
        }
    };
    timeout(TIMEOUT, ask_in_turn).await.ok().flatten().or(failure)
}

async fn exchange(query: &[u8], is_tcp: bool, resolver: SocketAddr) -> io::Result<(Vec<u8>, ResponseCode)> {
    if is_tcp {
        let mut stream = TcpStream::connect(resolver).await?;
        write_message(&mut stream, query).await?;
        let response = read_message(&mut stream, u16::MAX).await?;
        let code = response_code(query, &response).ok_or(io::ErrorKind::InvalidData)?;
        return Ok((response, code));
    }
    // A socket for each query gives it a random source port (RFC 5452).
    let any: SocketAddr = if resolver.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(resolver).await?;
    socket.send(query).await?;
    loop {
        let mut response = Vec::with_capacity(MAX_DATAGRAM);
        match timeout(RETRANSMIT, socket.recv_buf(&mut response)).await {
            Ok(received) => received?,
            Err(_elapsed) => socket.send(query).await?,
        };
        if let Some(code) = response_code(query, &response) {
            return Ok((response, code));
        }
    }
}

/// Sends a message over TCP, after its length.
pub(crate) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(message.len() as u16).to_be_bytes(), message].concat()).await
}

/// Receives a message over TCP, unless it is longer than `max_bytes`.
pub(crate) async fn read_message(stream: &mut TcpStream, max_bytes: u16) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    if length > max_bytes {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut message = vec![0; length.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// `None` unless the message is a response with the query's ID and question (RFC 5452 section 9.1). An error about the
/// message itself may lack the question.
pub(crate) fn response_code(query: &[u8], response: &[u8]) -> Option<ResponseCode> {
    let read = |message| {
        let mut decoder = BinDecoder::new(message);
        let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
        Some((metadata, if counts.queries == 0 { None } else { Some(Query::read(&mut decoder).ok()?) }))
    };
    let ((sent, asked), (received, answered)) = (read(query)?, read(response)?);
    let is_error = !matches!(received.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
    let has_question = answered == asked || answered.is_none() && is_error;
    (received.message_type == MessageType::Response && received.id == sent.id && has_question)
        .then_some(received.response_code)
}
