//! Fetches the key from a manager of the swarm.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use overlay_model::cluster::check_name;
use rustls::{AlertDescription, Error as TlsError, pki_types::ServerName};
use tokio::{io::AsyncReadExt as _, net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    ALPN, Grant, MANAGER, MAX_RESPONSE, Response,
    identity::{Identity, node_id},
};

/// A manager, as the engine lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manager {
    /// Its identifier in the swarm.
    pub(crate) node_id: String,
    /// The address of its key server.
    pub(crate) addr: SocketAddr,
}

/// Why fetching the key failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    /// The connection failed.
    #[error(
        "no connection to the manager {addr} for the key ({error}); open TCP port {} between the hosts, or set the key: docker plugin set PLUGIN KEY=/PATH/TO/TOKEN",
        addr.port()
    )]
    Unreachable {
        /// The manager.
        addr: SocketAddr,
        /// The cause.
        error: io::Error,
    },
    /// The exchange timed out.
    #[error(
        "the manager {addr} gave no key within {} s; open TCP port {} between the hosts, or set the key: docker plugin set PLUGIN KEY=/PATH/TO/TOKEN",
        limit.as_secs_f32(),
        addr.port()
    )]
    Timeout {
        /// The manager.
        addr: SocketAddr,
        /// The timeout.
        limit: Duration,
    },
    /// The peer is not a manager of our swarm.
    #[error(
        "{addr} did not authenticate as a manager of this swarm ({error}); check what listens on that port, or set the key: docker plugin set PLUGIN KEY=/PATH/TO/TOKEN"
    )]
    NotManager {
        /// The peer's address.
        addr: SocketAddr,
        /// What is wrong with its certificate.
        error: TlsError,
    },
    /// The peer has a manager certificate of our swarm, but is not the node that the engine lists at that address.
    #[error(
        "{addr} did not authenticate as the manager {node_id}; check what listens on that port, or set the key: docker plugin set PLUGIN KEY=/PATH/TO/TOKEN"
    )]
    OtherNode {
        /// The peer's address.
        addr: SocketAddr,
        /// The expected node ID.
        node_id: String,
    },
    /// The manager rejected this node's certificate.
    #[error(
        "the manager {addr} does not accept the certificate of this node ({error}); join this node to the swarm again, or synchronise the clocks of both hosts"
    )]
    NotAccepted {
        /// The manager.
        addr: SocketAddr,
        /// The TLS alert.
        error: TlsError,
    },
    /// The manager refused, with a reason.
    #[error("the manager {addr} refused the key request: {message}")]
    Refused {
        /// The manager.
        addr: SocketAddr,
        /// Its message.
        message: String,
    },
    /// The response is invalid.
    #[error(
        "the manager {addr} sent an invalid response ({what}); check its log, or set the key: docker plugin set PLUGIN KEY=/PATH/TO/TOKEN"
    )]
    BadResponse {
        /// The manager.
        addr: SocketAddr,
        /// What is wrong with it.
        what: String,
    },
}

/// Fetches the key from a manager within `limit`. A manager certificate alone is not enough: a demoted manager can keep
/// its certificate until it expires (90 days), so the node ID is checked too.
///
/// # Errors
///
/// If the connection fails, either side fails to authenticate, or the manager returns no token.
pub(crate) async fn fetch(
    identity: &Identity,
    manager: &Manager,
    limit: Duration,
) -> Result<Grant, FetchError> {
    let addr = manager.addr;
    timeout(limit, exchange(identity, manager)).await.map_err(|_| FetchError::Timeout { addr, limit })?
}

async fn exchange(identity: &Identity, manager: &Manager) -> Result<Grant, FetchError> {
    let addr = manager.addr;
    let bad = |what: String| FetchError::BadResponse { addr, what };
    let name = ServerName::try_from(MANAGER).map_err(|error| bad(error.to_string()))?;
    let config = identity.client().map_err(|error| bad(error.to_string()))?;
    let tcp = TcpStream::connect(addr).await.map_err(|error| FetchError::Unreachable { addr, error })?;
    let connector = TlsConnector::from(Arc::new(config));
    let mut stream = connector.connect(name, tcp).await.map_err(|error| failed(addr, error))?;
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    if certificates.first().and_then(node_id).as_ref() != Some(&manager.node_id) {
        return Err(FetchError::OtherNode { addr, node_id: manager.node_id.clone() });
    }
    if stream.get_ref().1.alpn_protocol() != Some(ALPN) {
        return Err(bad("it does not speak overlay-key/1".to_owned()));
    }
    let line = line(&mut stream).await.map_err(|error| failed(addr, error))?;
    // Discard `serde_json`'s error text, which may quote the response and thus a token.
    match serde_json::from_slice(&line) {
        Ok(Response::Member { token, name, port }) => {
            check_name(&name, true).map_err(|_| bad("the node name is invalid".to_owned()))?;
            let token = token.parse().map_err(|_| bad("the token is invalid".to_owned()))?;
            Ok(Grant { token, name, port })
        }
        Ok(Response::Error(message)) => Err(FetchError::Refused { addr, message: printable(&message) }),
        Err(_) => Err(bad("it is not a line of JSON with a token or an error".to_owned())),
    }
}

/// Reads one line and strips the newline. A missing newline means that the response was truncated.
async fn line(stream: &mut TlsStream<TcpStream>) -> io::Result<Vec<u8>> {
    let mut line = Vec::with_capacity(MAX_RESPONSE);
    stream.take(MAX_RESPONSE as u64).read_to_end(&mut line).await?;
    match line.iter().position(|byte| *byte == b'\n') {
        Some(end) => line.truncate(end),
        None if line.len() < MAX_RESPONSE => return Err(io::ErrorKind::UnexpectedEof.into()),
        None => return Err(io::Error::other(format!("it is longer than {MAX_RESPONSE} bytes"))),
    }
    Ok(line)
}

/// Classifies an error on an established connection. The server verifies our certificate after our side of the
/// handshake completes, so its alert arrives instead of the response.
fn failed(addr: SocketAddr, error: io::Error) -> FetchError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>()) {
        Some(inner @ TlsError::InvalidCertificate(_)) => {
            FetchError::NotManager { addr, error: inner.clone() }
        }
        Some(inner @ TlsError::AlertReceived(alert)) if is_certificate_alert(*alert) => {
            FetchError::NotAccepted { addr, error: inner.clone() }
        }
        Some(inner) => FetchError::BadResponse { addr, what: inner.to_string() },
        None if error.kind() == io::ErrorKind::UnexpectedEof => FetchError::BadResponse {
            addr,
            what: "it closed the connection, as happens when --autolock has encrypted its key".to_owned(),
        },
        None => FetchError::BadResponse { addr, what: error.to_string() },
    }
}

/// Whether an alert is about our certificate (RFC 8446, section 6.2).
fn is_certificate_alert(alert: AlertDescription) -> bool {
    matches!(
        alert,
        AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
            | AlertDescription::AccessDenied
            | AlertDescription::DecryptError
            | AlertDescription::CertificateRequired
    )
}

/// Replaces control characters, so that a peer's message is safe for a log or a terminal.
fn printable(message: &str) -> String {
    message.chars().map(|char| if char.is_control() { ' ' } else { char }).collect()
}
