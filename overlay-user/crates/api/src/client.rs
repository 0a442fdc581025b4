//! The API client.

use super::types::ErrorBody;
use async_trait::async_trait;
use http_body_util::{BodyExt as _, Full};
use hyper::{Method, Request, StatusCode, body::Bytes, header};
use hyper_util::rt::TokioIo;
use overlay_util::fds::send_with_fds;
use serde::{Serialize, de::DeserializeOwned};
use std::{
    fmt, io,
    os::fd::BorrowedFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::net::UnixStream;

/// Timeout for a request.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for attaching a container.
pub const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);

/// A client of one agent.
#[derive(Clone, Debug)]
pub struct Client(Transport);

#[derive(Clone, Debug)]
enum Transport {
    Socket(PathBuf),
    Relay(Arc<dyn Relay>),
}

/// A path to an agent on another host.
#[async_trait]
pub trait Relay: fmt::Debug + Send + Sync {
    /// Sends a request, and returns the status and body of the response.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<(StatusCode, Bytes), ClientError>;
}

/// Why no agent listens on a socket, or how to start one.
fn absence(socket: &Path) -> String {
    let saved = std::fs::read_to_string(socket.with_file_name(overlay_model::paths::ABSENCE_FILE));
    saved.map_or_else(|_| "; start it with `overlay agent`".to_owned(), |reason| format!(": {reason}"))
}

/// A failed API request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Nothing listens on the socket.
    #[error("agent is not running (no socket at {}){}", .0.display(), absence(.0))]
    NotRunning(PathBuf),
    /// This user may not connect.
    #[error("no permission to use {}; run as root or as a member of its group{}", .0.display(), .1)]
    Permission(PathBuf, String),
    /// The agent returned an error.
    #[error("{message}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The error and its remedy.
        message: String,
    },
    /// The request timed out.
    #[error("the agent did not respond within {0:?}; see its log, then restart it")]
    TimedOut(Duration),
    /// The response cannot be parsed.
    #[error(
        "cannot parse the agent's response: {0}; check that the agent and this command are the same version"
    )]
    BadResponse(String),
    /// The connection failed.
    #[error("the connection to the agent broke: {0}")]
    Broken(String),
}

impl Client {
    /// A client of the agent that listens on `socket`. Nothing is sent yet.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self(Transport::Socket(socket.into()))
    }

    /// A client of the agent behind a relay. It passes no file descriptors.
    pub fn through(relay: Arc<dyn Relay>) -> Self {
        Self(Transport::Relay(relay))
    }

    /// Sends a GET request.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.get_within(path, TIMEOUT).await
    }

    /// Sends a GET request with a custom timeout.
    pub async fn get_within<T: DeserializeOwned>(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<T, ClientError> {
        let body = self.exchange(Method::GET, path, Bytes::new(), &[], timeout).await?;
        parse(&body)
    }

    /// Sends a POST request, passing `fds` with it.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &(impl Serialize + Sync),
        fds: &[BorrowedFd<'_>],
        timeout: Duration,
    ) -> Result<T, ClientError> {
        parse(&self.exchange(Method::POST, path, serialize(body)?, fds, timeout).await?)
    }

    /// Whether an error may be due to an agent before 0.3.0, which rejects an endpoint's `identity` and `bypasses`.
    pub async fn rejects_identity(&self, error: &ClientError) -> bool {
        if !matches!(error, ClientError::Refused { status: 400, .. }) {
            return false;
        }
        let Ok(status) = self.get::<serde_json::Value>("/v1/status").await else { return false };
        matches!(status["version"].as_str(), Some("0.1.0" | "0.2.0"))
    }

    /// Sends a PATCH request.
    pub async fn patch<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<T, ClientError> {
        parse(&self.exchange(Method::PATCH, path, serialize(body)?, &[], ATTACH_TIMEOUT).await?)
    }

    /// Sends a DELETE request.
    pub async fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.exchange(Method::DELETE, path, Bytes::new(), &[], TIMEOUT).await.map(|_| ())
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        fds: &[BorrowedFd<'_>],
        timeout: Duration,
    ) -> Result<Bytes, ClientError> {
        let (status, body) = self.send(method, path, body, fds, timeout).await?;
        if status.is_success() {
            return Ok(body);
        }
        let message = match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(body) => body.error,
            Err(_) => format!("the agent returned {status}"),
        };
        Err(ClientError::Refused { status: status.as_u16(), message })
    }

    /// Sends a request, and returns the status and body of any response.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        fds: &[BorrowedFd<'_>],
        timeout: Duration,
    ) -> Result<(StatusCode, Bytes), ClientError> {
        match &self.0 {
            Transport::Socket(socket) => {
                let request = Request::builder().method(method).uri(path);
                let result = tokio::time::timeout(timeout, exchange(socket, request, body, fds)).await;
                result.map_err(|_| ClientError::TimedOut(timeout))?
            }
            Transport::Relay(relay) => relay.send(method, path, body, timeout).await,
        }
    }
}

/// Sends one HTTP request over a Unix socket.
pub async fn exchange(
    socket: &Path,
    request: hyper::http::request::Builder,
    body: Bytes,
    fds: &[BorrowedFd<'_>],
) -> Result<(StatusCode, Bytes), ClientError> {
    let broken = |error: &dyn std::error::Error| ClientError::Broken(error.to_string());
    let stream = UnixStream::connect(socket).await.map_err(|error| connect_error(socket, &error))?;
    if !fds.is_empty() {
        // `SCM_RIGHTS` needs at least one byte of data, and a server skips an empty line before a request (RFC 9112
        // section 2.2). The send buffer of a new connection has room for it.
        send_with_fds(&stream, b"\r\n", fds).map_err(|error| broken(&error))?;
    }
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|error| broken(&error))?;
    let request = request
        .header(header::HOST, "overlay")
        .header(header::CONNECTION, "close")
        .body(Full::new(body))
        .map_err(|error| broken(&error))?;
    let exchange = async {
        let response = sender.send_request(request).await?;
        let status = response.status();
        Ok((status, response.into_body().collect().await?.to_bytes()))
    };
    let (result, _closed) = tokio::join!(exchange, connection);
    result.map_err(|error: hyper::Error| broken(&error))
}

fn connect_error(socket: &Path, error: &io::Error) -> ClientError {
    let kind = error.kind();
    if kind == io::ErrorKind::NotFound || kind == io::ErrorKind::ConnectionRefused {
        ClientError::NotRunning(socket.to_owned())
    } else if kind == io::ErrorKind::PermissionDenied {
        ClientError::Permission(socket.to_owned(), group_of(socket))
    } else {
        ClientError::Broken(error.to_string())
    }
}

fn serialize(body: &impl Serialize) -> Result<Bytes, ClientError> {
    serde_json::to_vec(body).map(Bytes::from).map_err(|error| ClientError::Broken(error.to_string()))
}

/// Parses a response body.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|error| ClientError::BadResponse(error.to_string()))
}

/// Describes the socket's group, if it can be read: ` ("overlay", gid 977)`.
fn group_of(socket: &Path) -> String {
    use std::os::unix::fs::MetadataExt as _;
    let Ok(gid) = std::fs::metadata(socket).map(|found| found.gid()) else { return String::new() };
    let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
    let name = groups.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(gid)).then_some(name)
    });
    match name {
        Some(name) => format!(" ({name}, gid {gid})"),
        None => format!(" (gid {gid})"),
    }
}

/// Percent-encodes text as one path segment (RFC 3986 section 2.1).
pub fn segment(text: &str) -> String {
    use std::fmt::Write as _;
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            encoded.push(char::from(byte));
        } else {
            // Writing to a `String` cannot fail.
            let _infallible = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An agent of which only the version is known.
    #[derive(Debug)]
    struct Version(&'static str);

    #[async_trait]
    impl Relay for Version {
        async fn send(
            &self,
            _: Method,
            _: &str,
            _: Bytes,
            _: Duration,
        ) -> Result<(StatusCode, Bytes), ClientError> {
            Ok((StatusCode::OK, serialize(&serde_json::json!({ "version": self.0 }))?))
        }
    }

    #[tokio::test]
    async fn only_an_old_agent_rejects_an_identity() {
        for (version, status, expected) in
            [("0.2.0", 400, true), ("0.2.0", 409, false), ("0.3.0", 400, false)]
        {
            let error = ClientError::Refused { status, message: String::new() };
            let client = Client::through(Arc::new(Version(version)));
            assert_eq!(client.rejects_identity(&error).await, expected, "{version}, {status}");
        }
    }
}
