# Every Helm value of this release.
image: {repository: localhost/team/overlay, tag: pinned, digest: "sha256:0000000000000000000000000000000000000000000000000000000000000000", pullPolicy: Always}
imagePullSecrets: [{name: pull-secret}]
kubernetes:
  server: https://10.88.0.1:6443
  vni: 4242
  mtu: 1380
  encrypted: false
  routing: fastest
  healthz_port: 10999
  allow_ips_annotation: true
  enforce_policies: true
  migrate_from_flannel: true
node: {underlay_mode: xdp, xdp_load_balancing: true, tc_load_balancing: all, endpoints: netkit, public_address: external-ip}
firewall: {routed_clients: true, forward_rules: false}
distribution: microk8s
mountBpffs: true
extraConfig: |
  [vxlan]
  port = 8472
cni: {binDir: /var/lib/cni/bin, confDir: /var/lib/cni/net.d, allowOther: true}
metrics: {address: 0.0.0.0, port: 9700}
maxUnavailable: 10%
nodeSelector: {pool: workers}
tolerations: [{key: dedicated, operator: Exists}]
resources: {requests: {cpu: 75m, memory: 300Mi}}
enabled: true
podAnnotations: {owner: network-team}
podLabels: {tier: node-agents}
affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: rack, operator: Exists}]}]}}}
