//! Runs the server and the client of `overlay perf`.

mod advice;
mod socket;

use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    time::Duration,
};

use overlay_api::{
    server::{ApiError, ApiResult},
    types::{PerfConnect, PerfPath, PerfResult, PerfServe, PerfServer, PerfTest},
};
use overlay_probe::perf::{self, Measurement};
use overlay_util::words::quoted;
use tokio::{
    net::{TcpSocket, TcpStream},
    select,
    sync::{Mutex, oneshot, watch},
    time::{Instant, sleep, timeout},
};

use self::{advice::Route, socket::Role};
use super::{Handle, peers::PeerRequest};

/// How long a server lives if nobody stops it.
const SERVER_LIFETIME: Duration = Duration::from_secs(35);
/// Long enough for one retransmission of the SYN between the hosts, and for more in a network, where the other node may not
/// know the new endpoint yet.
const HOST_TIMEOUT: Duration = Duration::from_millis(1500);
const NETWORK_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the client waits to learn of the server's endpoint. Busy hosts take seconds.
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(15);
/// What a test may take beyond its duration.
const SLACK: Duration = Duration::from_secs(3);
/// How long the client waits for the result of a probe or a host connection.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A node runs one server and one client at a time.
#[derive(Default)]
pub(super) struct Slots {
    /// The last server. It stays, because requests are repeated.
    server: Mutex<Option<Server>>,
    client: Mutex<()>,
}

struct Server {
    test: PerfTest,
    state: watch::Receiver<ApiResult<PerfServer>>,
    /// Dropping it stops the server.
    run: Option<oneshot::Sender<()>>,
}

impl Server {
    fn is_running(&self) -> bool {
        self.state.has_changed().is_ok()
    }
}

fn busy() -> ApiError {
    ApiError::conflict("another test is running; try again in a few seconds")
}

impl Handle {
    /// Like `serve_test`, on the node that the test names.
    pub(super) async fn serve_test_anywhere(&self, serve: PerfServe) -> ApiResult<PerfServer> {
        let Some(node) = self.other_node(Some(serve.test.node.clone())).await else {
            return self.serve_test(serve).await;
        };
        let engine = self.engine().await;
        if engine.membership().is_none() && engine.capabilities().pod_network.is_none() {
            let name = quoted(engine.name());
            return Err(ApiError::conflict(format!(
                "engine {name} cannot ask other nodes; test between two containers, with iperf3"
            )));
        }
        self.ask(&node, &PeerRequest::Perf(serve)).await
    }

    /// Starts or stops a server on this node, and returns its state at once.
    pub(super) async fn serve_test(&self, PerfServe { test, stop }: PerfServe) -> ApiResult<PerfServer> {
        match &mut *self.perf.server.lock().await {
            Some(server) if server.test == test => {
                server.run.take_if(|_| stop);
                server.state.borrow().clone()
            }
            _ if stop => Ok(PerfServer::Stopped),
            Some(server) if server.is_running() => Err(busy()),
            slot => {
                let ((report, state), (run, stopped)) =
                    (watch::channel(Ok(PerfServer::Starting)), oneshot::channel());
                *slot = Some(Server { test: test.clone(), state, run: Some(run) });
                tokio::spawn(self.clone().run_server(test, report, stopped));
                Ok(PerfServer::Starting)
            }
        }
    }

    async fn run_server(
        self,
        test: PerfTest,
        report: watch::Sender<ApiResult<PerfServer>>,
        stopped: oneshot::Receiver<()>,
    ) {
        let serve = async |socket: TcpSocket| {
            let listener = socket.listen(1).map_err(socket::failed)?;
            let address = listener.local_addr().map_err(socket::failed)?;
            tracing::info!(%address, "serving a throughput test");
            report.send_modify(|state| *state = Ok(PerfServer::Listening { address }));
            select! {
                // The client reports a failure.
                _ = timeout(SERVER_LIFETIME, perf::serve(listener, test.token, test.duration())) => {}
                _ = stopped => {}
            }
            Ok(PerfServer::Stopped)
        };
        let result = match self.open_socket(&test, Role::Server).await {
            Ok((socket, endpoint)) => {
                let result = serve(socket).await;
                self.release(endpoint).await;
                result
            }
            Err(error) => Err(error),
        };
        // The next test must find the slot free as soon as it can see this state.
        let _slot = self.perf.server.lock().await;
        report.send_modify(|state| *state = result);
        drop(report);
    }

    /// Runs a test to a server on another node.
    pub(super) async fn run_test(&self, connect: &PerfConnect) -> ApiResult<PerfResult> {
        let _slot = self.perf.client.try_lock().map_err(|_| busy())?;
        let route = async || Route::find(&*self.agent.lock().await, connect, None);
        let patience = if connect.test.network.is_some() { ENDPOINT_TIMEOUT } else { SETTLE_TIMEOUT };
        if !wait_until(patience, async || route().await.is_ok()).await {
            route().await?;
        }
        let (socket, endpoint) = self.open_socket(&connect.test, Role::Client).await?;
        let result = self.run_client(socket, connect).await;
        self.release(endpoint).await;
        result
    }

    async fn run_client(&self, socket: TcpSocket, connect: &PerfConnect) -> ApiResult<PerfResult> {
        let client = socket.local_addr().map_err(socket::failed)?;
        let route = async || Route::find(&*self.agent.lock().await, connect, Some(client));
        wait_until(SETTLE_TIMEOUT, async || !route().await.is_ok_and(|route| route.is_probing())).await;
        let mut stream = open(socket, connect).await?;
        let limit = connect.test.duration() + SLACK;
        let Measurement { rtt, bits_per_second } =
            within(limit, perf::measure(&mut stream, connect.test.token)).await.map_err(|error| {
                let node = quoted(&connect.test.node);
                ApiError::conflict(format!("the connection has failed: {error}; run `overlay ping {node}`"))
            })?;
        let path = route().await?.path();
        // A host connection that gets no reply ends only after a timeout.
        wait_until(SETTLE_TIMEOUT, async || {
            path != PerfPath::Vxlan || !route().await.is_ok_and(|route| route.is_offering())
        })
        .await;
        let advice = route().await?.advice(path);
        Ok(PerfResult { path, rtt_us: rtt.as_micros() as u64, bits_per_second, advice })
    }
}

async fn open(socket: TcpSocket, PerfConnect { test, server }: &PerfConnect) -> ApiResult<TcpStream> {
    let limit = if test.network.is_some() { NETWORK_TIMEOUT } else { HOST_TIMEOUT };
    within(limit, socket.connect(*server)).await.map_err(|error| no_connection(test, *server, &error))
}

fn no_connection(test: &PerfTest, server: SocketAddr, error: &io::Error) -> ApiError {
    let remedy = if test.network.is_some() {
        let node = quoted(&test.node);
        format!("run `overlay ping {node}`, and look for a policy or a firewall in `overlay flows`")
    } else {
        format!("open TCP port {} between the hosts, and in that host's firewall", server.port())
    };
    ApiError::conflict(format!("cannot connect to {server}: {error}; {remedy}"))
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, work).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
}

/// Returns whether a condition came true in time.
async fn wait_until<F: Future<Output = bool>>(limit: Duration, mut holds: impl FnMut() -> F) -> bool {
    let deadline = Instant::now() + limit;
    while !holds().await {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}
