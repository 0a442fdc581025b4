//! Kubernetes Services on a mock API server, alone, beside the real kube-proxy, and compared with it.

mod node;
mod smoke;
