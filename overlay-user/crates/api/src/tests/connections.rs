//! The connection table's route and metrics.

use super::{Admins, Duration, Server, refusal, server};
use crate::types::{
    ConnectionInfo, ConnectionKind, ConnectionList, ConnectionProtocol, ConnectionQuery, ConnectionState,
    ConnectionStatus,
};

pub(super) const USAGE: ConnectionStatus = ConnectionStatus {
    established: 9,
    external: 4,
    max: 64,
    max_external: 48,
    refused: 7,
    refused_external: 5,
};

/// One connection that reflects the query.
pub(super) fn list(query: ConnectionQuery) -> ConnectionList {
    let address = |text: &str| text.parse().expect("an address");
    let connection = ConnectionInfo {
        network: query.network,
        protocol: query.protocol.unwrap_or(ConnectionProtocol::Tcp),
        state: query.state.unwrap_or(ConnectionState::Established),
        kind: ConnectionKind::Service,
        external: false,
        source: address("10.1.0.1:40000"),
        destination: address("10.1.0.100:80"),
        translated_source: address("10.1.0.1:40000"),
        backend: address("10.1.0.2:8080"),
        host_connection: None,
        client_name: query.endpoint,
        service: query.service,
        backend_name: None,
        idle_seconds: 3,
        expires_in_seconds: None,
    };
    ConnectionList { connections: vec![connection], truncated: query.limit.is_some() }
}

#[tokio::test]
async fn a_reader_lists_connections_with_every_filter() {
    let server = Server::start_for(Admins::nobody(), Duration::from_secs(30));
    let path =
        "/v1/connections?network=blue&endpoint=a%26b&service=www&protocol=udp&state=half_closed&limit=1";
    let query = ConnectionQuery {
        translated: None,
        network: Some("blue".into()),
        endpoint: Some("a&b".into()),
        service: Some("www".into()),
        protocol: Some(ConnectionProtocol::Udp),
        state: Some(ConnectionState::HalfClosed),
        limit: Some(1),
    };
    assert_eq!(server.client().get::<ConnectionList>(path).await.expect("a list"), list(query));
}

#[tokio::test]
async fn invalid_queries_are_refused() {
    let server = server();
    for (query, expected) in [
        ("limit=0", "limit 0 is outside 1..100000; choose"),
        ("limit=100001", "limit 100001 is outside"),
        ("limit=all", "write it like ?protocol=tcp&limit=100"),
        ("protocol=gre", "unknown variant `gre`, expected one of `tcp`"),
        ("netwrok=blue", "unknown field `netwrok`, expected one of `network`"),
    ] {
        let path = format!("/v1/connections?{query}");
        let (status, message) = refusal(server.client().get::<ConnectionList>(&path).await);
        assert!(status == 400 && message.contains(expected), "{query}: {status} {message}");
    }
}

#[tokio::test]
async fn metrics_have_the_fill_the_limits_and_the_refusals() {
    let page = server().raw(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await;
    let samples: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("overlay_connections_")).collect();
    let expected = [
        "established 9",
        "external 4",
        "max 64",
        "max_external 48",
        "refused_total{limit=\"max\"} 2",
        "refused_total{limit=\"max_external\"} 5",
        "evicted_total 0",
    ];
    assert_eq!(samples, expected);
}
