//! Bytes that any user with access can send to the agent's socket: framing, file descriptors, HTTP, routes and bodies.

use std::{
    cell::OnceCell,
    fs::{self, File},
    io::IoSlice,
    mem::MaybeUninit,
    os::fd::{AsFd as _, BorrowedFd},
    time::Duration,
};

use overlay_user::{
    api::{
        access::Admins,
        flows::FlowControl,
        policy::PolicyControl,
        runtime::RuntimeControl,
        server::{ApiError, ApiResult, Control, serve},
        socket::ApiSocket,
        socket_path,
        types::{
            Accepted, AttachmentInfo, Change, ConnectionList, ConnectionQuery, DropInfo, DroppedFrame,
            EndpointAdd, EndpointLabels, FlowList, FlowQuery, FrameQuery, IpamFault, IpamInfo, KeyInfo,
            KeyInstall, KeyInstalled, LabelledEndpoint, Lease, Leased, NetworkCreate, NetworkInfo,
            NetworkLabel, NetworkUpdate, NodeInfo, NodeKey, Notes, Ping, PolicyCreate, PolicyInfo,
            PortsPublish, Problem, PublishedCreate, PublishedInfo, Recording, RecordingStart, Reserve,
            RouteCreate, RouteInfo, Row, ServiceCreate, ServiceInfo, ServicePut, ServiceUpdate, Status,
            Table,
        },
    },
    kernel::netns::NamespaceFds,
};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};
use tempfile::TempDir;
use tokio::{
    io::AsyncReadExt as _, io::AsyncWriteExt as _, net::UnixStream, runtime::Runtime, time::timeout,
};

use crate::Decoder;

/// Input: one byte for the number of file descriptors, one for the offset at which the data is split, then the data.
pub(crate) const REQUESTS: Decoder = Decoder {
    name: "requests",
    max_len: 512,
    dictionary: &[
        "GET ",
        "POST ",
        "PATCH ",
        "DELETE ",
        " HTTP/1.1\r\n",
        "Content-Length: ",
        "Transfer-Encoding: chunked\r\n",
        "Host: x\r\n",
        "Expect: 100-continue\r\n",
        "\r\n\r\n",
        "/v1/status",
        "/v1/networks",
        "/v1/endpoints",
        "/v1/services",
        "/v1/routes",
        "/v1/published",
        "/v1/attachments",
        "/metrics",
        "/v1/dump/",
        "%2e",
        "0\r\n\r\n",
    ],
    seeds,
    read,
};

/// Timeout for a response on a busy machine. It is shorter than libFuzzer's per-input timeout.
const TIMEOUT: Duration = Duration::from_secs(5);
/// More file descriptors than the server accepts on a connection.
const MAX_FDS: usize = 4;

fn seeds() -> Vec<Vec<u8>> {
    let body = r#"{"network":"blue","ifname":"eth0","netns":"/run/netns/c1"}"#;
    let add =
        format!("POST /v1/endpoints HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let chunked = "POST /v1/networks HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n8\r\n{\"name\":\r\n4\r\n\"r\"}\r\n0\r\n\r\n";
    let of = |fds: u8, cut: u8, text: &str| [&[fds, cut], text.as_bytes()].concat();
    vec![
        of(0, 9, "GET /v1/status HTTP/1.1\r\nHost: x\r\n\r\nGET /v1/dump/fdb HTTP/1.0\r\n\r\n"),
        of(0, 40, "DELETE /v1/endpoints/blue.02420a010001 HTTP/1.1\r\nHost: x\r\n\r\n"),
        of(2, 60, &add),
        of(4, 0, &add),
        of(0, 80, chunked),
    ]
}

/// A stub agent that has no state and rejects requests.
#[derive(Clone, Copy)]
struct StubAgent;

fn refused<T>() -> ApiResult<T> {
    Err(ApiError::conflict("nothing is here"))
}

impl RuntimeControl for StubAgent {
    async fn attachments(&self) -> Vec<AttachmentInfo> {
        Vec::new()
    }
    async fn attachment_add(&self, _: EndpointAdd, _: NamespaceFds) -> ApiResult<LabelledEndpoint> {
        refused()
    }
    async fn attachment_delete(&self, _: String) -> ApiResult<()> {
        Ok(())
    }
    fn alive(&self) -> ApiResult<()> {
        Ok(())
    }
    async fn ready(&self) -> ApiResult<()> {
        refused()
    }
}

impl PolicyControl for StubAgent {
    async fn policies(&self) -> ApiResult<Vec<PolicyInfo>> {
        Ok(Vec::new())
    }
    async fn policy(&self, _: String) -> ApiResult<PolicyInfo> {
        refused()
    }
    async fn policy_create(&self, _: PolicyCreate) -> ApiResult<PolicyInfo> {
        refused()
    }
    async fn policy_delete(&self, _: String) -> ApiResult<()> {
        Ok(())
    }
}

impl FlowControl for StubAgent {
    async fn flows(&self, _: FlowQuery) -> ApiResult<FlowList> {
        refused()
    }
    async fn record_flows(&self, _: RecordingStart) -> ApiResult<Recording> {
        refused()
    }
    async fn dropped_frames(&self, _: FrameQuery) -> ApiResult<Vec<DroppedFrame>> {
        refused()
    }
    async fn node_peers(&self, _: String) -> ApiResult<Vec<NodeInfo>> {
        refused()
    }
    async fn node_problems(&self, _: String) -> ApiResult<Vec<Problem>> {
        refused()
    }
}

impl Control for StubAgent {
    async fn status(&self) -> ApiResult<Status> {
        refused()
    }
    async fn connections(&self, _: ConnectionQuery) -> ApiResult<ConnectionList> {
        refused()
    }
    async fn networks(&self) -> ApiResult<Vec<NetworkInfo>> {
        Ok(Vec::new())
    }
    async fn network(&self, _: String) -> ApiResult<NetworkInfo> {
        refused()
    }
    async fn network_create(&self, _: NetworkCreate) -> ApiResult<NetworkInfo> {
        refused()
    }
    async fn network_delete(&self, _: String) -> ApiResult<()> {
        Ok(())
    }
    async fn ping(&self, _: String) -> ApiResult<Ping> {
        refused()
    }
    async fn node_keys_rotate(&self) -> ApiResult<Vec<NodeKey>> {
        refused()
    }
    async fn node_key_revoke(&self, _: String, _: bool) -> ApiResult<()> {
        Ok(())
    }
    async fn node_forget(&self, _: String) -> ApiResult<()> {
        Ok(())
    }
    async fn endpoints(&self) -> ApiResult<Vec<LabelledEndpoint>> {
        Ok(Vec::new())
    }
    async fn endpoint(&self, _: String) -> ApiResult<LabelledEndpoint> {
        refused()
    }
    async fn endpoint_add(&self, _: EndpointAdd, _: NamespaceFds) -> ApiResult<LabelledEndpoint> {
        refused()
    }
    async fn endpoint_delete(&self, _: String) -> ApiResult<()> {
        Ok(())
    }
    async fn services(&self) -> ApiResult<Vec<ServiceInfo>> {
        Ok(Vec::new())
    }
    async fn service(&self, _: String) -> ApiResult<ServiceInfo> {
        refused()
    }
    async fn service_create(&self, _: ServiceCreate) -> ApiResult<ServiceInfo> {
        refused()
    }
    async fn service_put(&self, _: String, _: ServicePut) -> ApiResult<ServiceInfo> {
        refused()
    }
    async fn service_update(&self, _: String, _: ServiceUpdate) -> ApiResult<ServiceInfo> {
        refused()
    }
    async fn network_update(&self, _: String, _: NetworkUpdate) -> ApiResult<NetworkInfo> {
        refused()
    }
    async fn service_delete(&self, _: String) -> ApiResult<()> {
        Ok(())
    }
    async fn routes(&self) -> ApiResult<Vec<RouteInfo>> {
        Ok(Vec::new())
    }
    async fn route_create(&self, _: RouteCreate) -> ApiResult<RouteInfo> {
        refused()
    }
    async fn route_delete(&self, _: String) -> ApiResult<()> {
        Ok(())
    }
    async fn published(&self) -> ApiResult<Vec<PublishedInfo>> {
        Ok(Vec::new())
    }
    async fn published_create(&self, _: PublishedCreate) -> ApiResult<PublishedInfo> {
        refused()
    }
    async fn published_delete(&self, _: String) -> ApiResult<()> {
        Ok(())
    }
    async fn nodes(&self) -> ApiResult<Vec<NodeInfo>> {
        Ok(Vec::new())
    }
    async fn node_keys(&self) -> ApiResult<Vec<NodeKey>> {
        Ok(Vec::new())
    }
    async fn events(&self) -> ApiResult<Vec<Change>> {
        Ok(Vec::new())
    }
    async fn ipam(&self) -> ApiResult<Vec<IpamInfo>> {
        Ok(Vec::new())
    }
    async fn ipam_check(&self) -> ApiResult<Vec<IpamFault>> {
        Ok(Vec::new())
    }
    async fn ipam_reserve(&self, _: String, _: Reserve) -> ApiResult<IpamInfo> {
        refused()
    }
    async fn lease(&self, _: String, _: Lease) -> ApiResult<Leased> {
        refused()
    }
    async fn endpoint_labels(&self, _: String, _: EndpointLabels) -> ApiResult<LabelledEndpoint> {
        refused()
    }
    async fn ports_publish(&self, _: String, _: PortsPublish) -> ApiResult<LabelledEndpoint> {
        refused()
    }
    async fn network_label(&self, _: String, _: NetworkLabel) -> ApiResult<NetworkInfo> {
        refused()
    }
    async fn notes(&self, _: Notes) -> ApiResult<()> {
        Ok(())
    }
    async fn leave(&self) -> ApiResult<()> {
        refused()
    }
    async fn accept(&self) -> ApiResult<Accepted> {
        refused()
    }
    async fn keys(&self) -> ApiResult<Vec<KeyInfo>> {
        Ok(Vec::new())
    }
    async fn key_install(&self, _: KeyInstall) -> ApiResult<KeyInstalled> {
        refused()
    }
    async fn key_use(&self, _: String) -> ApiResult<Vec<KeyInfo>> {
        refused()
    }
    async fn key_remove(&self, _: String) -> ApiResult<()> {
        Ok(())
    }
    async fn drops(&self) -> ApiResult<Vec<DropInfo>> {
        Ok(Vec::new())
    }
    async fn dump(&self, _: Table) -> ApiResult<Vec<Row>> {
        Ok(Vec::new())
    }
}

/// The server runs on the client's thread, so that each input executes deterministically.
struct Server {
    runtime: Runtime,
    dir: TempDir,
    null: File,
}

impl Server {
    fn start() -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().event_interval(1).build()?;
        let dir = tempfile::tempdir()?;
        let null = File::open("/dev/null")?;
        let inside = runtime.enter();
        let socket = ApiSocket::bind(dir.path(), None).map_err(std::io::Error::other)?;
        let admins = Admins::resolve(&[]).map_err(std::io::Error::other)?;
        runtime.spawn(serve(socket, StubAgent, admins, std::future::pending()));
        drop(inside);
        Ok(Self { runtime, dir, null })
    }

    /// Returns all that the server sends until it closes the connection, or `None` on timeout.
    async fn exchange(&self, fds: usize, parts: [&[u8]; 2]) -> std::io::Result<Option<Vec<u8>>> {
        let mut stream = UnixStream::connect(socket_path(self.dir.path())).await?;
        let fds = vec![self.null.as_fd(); fds];
        send(&stream, parts[0], &fds)?;
        // Let the server see the first part separately.
        let_server_run().await;
        // The server may close before it has read everything.
        let _cut_short = stream.write_all(parts[1]).await;
        // The server abandons a request in flight when its client disconnects.
        let_server_run().await;
        let _closed = stream.shutdown().await;
        let mut response = Vec::new();
        match timeout(TIMEOUT, stream.read_to_end(&mut response)).await {
            Ok(_reset) => Ok(Some(response)),
            Err(_) => Ok(None),
        }
    }
}

/// Yields often enough for the server to accept, read, handle and respond.
async fn let_server_run() {
    for _ in 0..16 {
        tokio::task::yield_now().await;
    }
}

/// Sends bytes and file descriptors in one message.
fn send(stream: &UnixStream, bytes: &[u8], fds: &[BorrowedFd<'_>]) -> std::io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(fds));
    }
    rustix::net::sendmsg(stream, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// The number of open file descriptors in this process.
fn open_fds() -> usize {
    fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)
}

thread_local! {
    static SERVER: OnceCell<Server> = const { OnceCell::new() };
}

fn read(input: &[u8]) -> bool {
    let [fds, cut, sent @ ..] = input else { return false };
    let fds = usize::from(*fds) % (MAX_FDS + 1);
    // An empty message cannot carry file descriptors.
    let cut = usize::from(*cut).clamp(1, sent.len().max(1)).min(sent.len());
    if cut == 0 {
        return false;
    }
    SERVER.with(|server| {
        let server =
            server.get_or_init(|| Server::start().unwrap_or_else(|error| panic!("no server: {error}")));
        let before = open_fds();
        let response = server.runtime.block_on(server.exchange(fds, [&sent[..cut], &sent[cut..]]));
        let response = response.unwrap_or_else(|error| panic!("no connection: {error}"));
        let response =
            response.unwrap_or_else(|| panic!("the server neither responded nor closed the connection"));
        // The server releases the connection the next time it runs.
        server.runtime.block_on(let_server_run());
        assert!(open_fds() <= before, "{} file descriptors leaked", open_fds() - before);
        assert!(
            response.is_empty() || response.starts_with(b"HTTP/1."),
            "{}",
            String::from_utf8_lossy(&response)
        );
        !response.is_empty()
    })
}
