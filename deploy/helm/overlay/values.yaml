# With false, the chart renders nothing. A parent chart can use it as the condition of this dependency.
enabled: true

image:
  repository: localhost/overlay
  # Defaults to the chart's appVersion.
  tag: ""
  # Pins the image, as in sha256:...
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Keys of [cluster.kubernetes] in overlay.toml: server, vni, mtu, encrypted, routing, healthz_port, allow_ips_annotation,
# enforce_policies, migrate_from_flannel.
# With migrate_from_flannel, the agent runs only on the nodes that are labelled overlay/network=overlay.
# With enforce_policies (default false), the cluster's NetworkPolicies take effect, including those that exist already.
# With routing: auto (default vxlan), nodes on one link exchange pod traffic without VXLAN headers where probes pass.
# With routing: translated, bulk TCP uses TCP port 4789 between the nodes; fastest is both.
# With allow_ips_annotation (default false), whoever can create a pod can give it additional source addresses.
kubernetes: {}
# Keys of [node] in overlay.toml: underlay_mode (default "auto"), xdp_load_balancing and tc_load_balancing
# (default false; "all" includes local backends in TC), endpoints (default "auto", which is veth).
# With either load balancing, NodePorts and load balancer addresses bypass the host's firewall.
# With public_address: external-ip, nodes behind 1:1 NAT also reach each other at their ExternalIP. Set
# kubernetes.encrypted with it.
node: {}
# Keys of [firewall] in overlay.toml: routed_clients (default false), forward_rules (default true).
firewall: {}
# Additional sections and keys of overlay.toml, as text.
extraConfig: ""

# k3s, rke2, k0s or microk8s: use the host paths of that distribution. Turn its own network plugin off first.
distribution: ""

cni:
  # Where the container runtime looks for plugins and their configuration. Default: /opt/cni/bin and /etc/cni/net.d,
  # or those of the distribution.
  binDir: ""
  confDir: ""
  # Install beside another network plugin, such as Multus.
  allowOther: false

# Mount a BPF file system on nodes that have none, as kind's may not. This needs a privileged init container.
mountBpffs: false

# /metrics, /healthz and /readyz on each node.
metrics:
  # Use 0.0.0.0 to allow scraping from other hosts.
  address: 127.0.0.1
  port: 9641

maxUnavailable: 1
podAnnotations: {}
podLabels: {}
affinity: {}
nodeSelector:
  kubernetes.io/os: linux
# A node is not ready before it has a network, so the agent tolerates every taint.
tolerations:
  - operator: Exists
# No memory limit: the kernel charges the BPF maps to the container, and they grow with the cluster.
resources:
  requests:
    cpu: 50m
    memory: 200Mi
