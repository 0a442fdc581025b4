//! Kubernetes on a mock API server: NetworkPolicies, and Services alone, beside the real kube-proxy and compared with it.

mod api_server;
mod differential;
mod direct;
mod fixed_source_port;
mod history;
mod many_ports;
mod migration;
mod nat;
mod node;
mod path_mtu;
mod policy;
mod smoke;
mod start_order;
mod translation;
