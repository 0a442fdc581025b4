//! Serves 127.0.0.11 in Docker's containers, through the sockets of `overlay_host::resolver`.
//!
//! `handover` gets the sockets, `listen` receives the queries, and `relay` asks Docker's resolver for the names that are not ours.

mod handover;
mod listen;
mod relay;

use std::{
    collections::BTreeMap,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use overlay_host::resolver::ResolverSockets;
use tokio::{sync::mpsc, task::JoinSet, time::sleep};

use self::listen::{Listener, Received, Responder};
use crate::{
    frame::{Peer, Ticket},
    server::{Query, Server},
    zone::{SOCKET_FILE, Zone},
};

/// Delay before the agent is asked again for a sandbox's sockets.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How many queries may wait for the server's loop. The sandboxes take turns when the queue is full.
const QUEUE_LENGTH: usize = 64;

pub(crate) struct Sandboxes {
    agent_socket: PathBuf,
    /// By the paths of the namespaces.
    served: BTreeMap<PathBuf, Served>,
    /// The sockets that the server has kept across its upgrade.
    inherited: BTreeMap<PathBuf, ResolverSockets>,
    sender: mpsc::Sender<Received>,
    queue: mpsc::Receiver<Received>,
    received: Vec<Received>,
    /// The queries without a response.
    open: BTreeMap<Ticket, (Arc<Listener>, Responder)>,
    last_ticket: Ticket,
}

struct Served {
    listener: Arc<OnceLock<Arc<Listener>>>,
    /// The task ends when this is dropped.
    _task: JoinSet<()>,
}

impl Sandboxes {
    pub(crate) fn new(run_dir: &Path) -> Self {
        let (sender, queue) = mpsc::channel(QUEUE_LENGTH);
        Self {
            agent_socket: run_dir.join(SOCKET_FILE),
            served: BTreeMap::new(),
            inherited: BTreeMap::new(),
            sender,
            queue,
            received: Vec::new(),
            open: BTreeMap::new(),
            last_ticket: Ticket::default(),
        }
    }

    /// Serves exactly the sandboxes of a zone.
    pub(crate) fn follow(&mut self, zone: &Zone) {
        let is_wanted = |path: &PathBuf| zone.sandboxes.get(path).is_some_and(|it| it.client.is_some());
        self.served.retain(|path, _| is_wanted(path));
        for path in zone.sandboxes.keys().filter(|path| is_wanted(path)) {
            if !self.served.contains_key(path) {
                let served = self.start(path.clone());
                self.served.insert(path.clone(), served);
            }
        }
        self.inherited.clear();
    }

    fn start(&mut self, path: PathBuf) -> Served {
        let listener = Arc::new(OnceLock::new());
        let mut inherited = self.inherited.remove(&path);
        let (slot, agent, queue) = (Arc::clone(&listener), self.agent_socket.clone(), self.sender.clone());
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                let sockets = match inherited.take() {
                    Some(sockets) => Ok(sockets),
                    None => handover::request(&agent, &path).await,
                };
                match sockets.and_then(|sockets| Listener::new(path.clone(), sockets, queue.clone())) {
                    Ok(listener) => return slot.get_or_init(|| Arc::new(listener)).run().await,
                    Err(error) => tracing::debug!(%error, "no sockets in {}", path.display()),
                }
                sleep(RETRY_DELAY).await;
            }
        });
        Served { listener, _task: task }
    }

    /// Waits for queries. A cancellation loses no query.
    pub(crate) async fn receive(&mut self) {
        self.queue.recv_many(&mut self.received, QUEUE_LENGTH).await;
    }

    /// Passes the received queries to the server.
    pub(crate) fn deliver(&mut self, server: &mut Server, now: Instant) {
        for Received { listener, responder, message } in self.received.drain(..) {
            let Some(client) = server.zone().sandboxes.get(&listener.path).and_then(|it| it.client) else {
                continue;
            };
            self.last_ticket.0 += 1;
            server.accept(
                Peer::in_sandbox(client, self.last_ticket),
                matches!(responder, Responder::Tcp(_)),
                message,
                now,
            );
            self.open.insert(self.last_ticket, (listener, responder));
        }
    }

    pub(crate) fn respond(&mut self, ticket: Ticket, response: Option<Vec<u8>>) {
        if let Some(((listener, responder), response)) = self.open.remove(&ticket).zip(response) {
            listener.respond(responder, response);
        }
    }

    /// Asks Docker's resolver in the sandbox of a query.
    pub(crate) fn relay(&self, query: Query) -> impl Future<Output = (Query, Option<Vec<u8>>)> + use<> {
        let listener =
            query.peer.ticket.and_then(|ticket| self.open.get(&ticket)).map(|(it, _)| Arc::clone(it));
        async move {
            let Some(listener) = listener else { return (query, None) };
            let response = listener.relay.ask(&query.bytes, query.is_tcp).await;
            (query, response)
        }
    }

    fn listeners(&self) -> impl Iterator<Item = &Listener> {
        self.served.values().filter_map(|served| served.listener.get()).map(AsRef::as_ref)
    }

    /// Whether no query is queued and no connection is open.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.listeners().all(Listener::has_no_connection)
    }

    /// Returns a socket in which all sockets wait for the next version of the server.
    pub(crate) fn stash(&self) -> io::Result<OwnedFd> {
        handover::stash(self.listeners().map(|listener| (&*listener.path, listener.as_fds())))
    }

    /// Takes the sockets from the stash on standard output.
    pub(crate) fn inherit(&mut self) {
        self.inherited = handover::unstash(&io::stdout());
    }
}
