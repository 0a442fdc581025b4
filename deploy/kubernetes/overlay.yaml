---
# Source: overlay/templates/rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: overlay
  labels:
    app.kubernetes.io/name: overlay
  namespace: kube-system
---
# Source: overlay/templates/config.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: overlay
  labels:
    app.kubernetes.io/name: overlay
  namespace: kube-system
data:
  overlay.toml: |
    [cluster]
    engine = "kubernetes"

    [metrics]
    listen = "127.0.0.1:9641"

---
# Source: overlay/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: overlay
  labels:
    app.kubernetes.io/name: overlay
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  # To set the Node's annotations and its NetworkUnavailable condition.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  # The node's own Pods; with enforce_policies, all Pods and Namespaces while a NetworkPolicy exists.
  - apiGroups: [""]
    resources: [pods, namespaces]
    verbs: [list, watch]
  # To warn that a policy is invalid or not enforced, or that a pod is outside the pod network.
  - apiGroups: ["", events.k8s.io]
    resources: [events]
    verbs: [create]
---
# Source: overlay/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: overlay
  labels:
    app.kubernetes.io/name: overlay
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: overlay
subjects:
  - kind: ServiceAccount
    name: overlay
    namespace: kube-system

---
# Source: overlay/templates/daemonset.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: overlay
  labels:
    app.kubernetes.io/name: overlay
  namespace: kube-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: overlay
  # No surge: only one agent can run on a node. Traffic continues while it is replaced.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: overlay
      annotations:
        kubectl.kubernetes.io/default-container: agent
        checksum/config: 3b7d2f16a25c329955559116e1a6ff2cb5971910a898afcbc5d21cbffcb54b69
    spec:
      serviceAccountName: overlay
      hostNetwork: true
      enableServiceLinks: false
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 10
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      securityContext:
        seccompProfile: {type: RuntimeDefault}
        # The default SELinux type can neither load BPF programs nor write host files.
        seLinuxOptions: {type: spc_t, level: s0}
      initContainers:
        - name: check-node
          args: [kubernetes, check-node, --pin-dir=/host/sys/fs/bpf/overlay]
          image: localhost/overlay:0.5.0
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # To probe the kernel, and to read the CNI directory.
              add: [BPF, DAC_OVERRIDE, NET_ADMIN, PERFMON]
          volumeMounts:
            - {name: bpffs, mountPath: /host/sys/fs/bpf, readOnly: true}
            - {name: cni-conf, mountPath: /etc/cni/net.d, readOnly: true}
        - name: install-plugin
          args: [kubernetes, install-plugin, --host-root=/host]
          image: localhost/overlay:0.5.0
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # With some installers, the CNI directories are not owned by root.
              add: [DAC_OVERRIDE]
          volumeMounts:
            - {name: cni-bin, mountPath: /opt/cni/bin}
            - {name: run, mountPath: /run/overlay}
            # The kubelet's kubeconfig is in one of these. Only its server URL is used.
            - {name: host-etc, mountPath: /host/etc, readOnly: true}
            - {name: host-var-lib, mountPath: /host/var/lib, readOnly: true}
        # Last, because the runtime calls the plugin as soon as this file exists.
        - name: install-config
          args: [kubernetes, install-config]
          image: localhost/overlay:0.5.0
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [DAC_OVERRIDE]
          volumeMounts:
            - {name: cni-conf, mountPath: /etc/cni/net.d}
      containers:
        - name: agent
          args: [agent]
          image: localhost/overlay:0.5.0
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # NET_BIND_SERVICE reserves host ports below 1024. The others load programs and create devices.
              add: [BPF, NET_ADMIN, NET_BIND_SERVICE, PERFMON]
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            # An unprivileged container cannot write to its own /sys and /proc/sys.
            - {name: OVERLAY_PIN_DIR, value: /host/sys/fs/bpf/overlay}
            - {name: OVERLAY_SYSCTL_DIR, value: /host/proc/sys/net}
          ports:
            - {name: metrics, containerPort: 9641}
          startupProbe:
            httpGet: {host: 127.0.0.1, port: metrics, path: /healthz}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: {host: 127.0.0.1, port: metrics, path: /healthz}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: metrics, path: /readyz}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 50m
              memory: 200Mi
          volumeMounts:
            - {name: config, mountPath: /etc/overlay, readOnly: true}
            - {name: run, mountPath: /run/overlay}
            - {name: state, mountPath: /var/lib/overlay}
            - {name: bpffs, mountPath: /host/sys/fs/bpf}
            - {name: sysctl, mountPath: /host/proc/sys/net}
      volumes:
        - {name: config, configMap: {name: overlay}}
        - {name: run, hostPath: {path: /run/overlay, type: DirectoryOrCreate}}
        - {name: state, hostPath: {path: /var/lib/overlay, type: DirectoryOrCreate}}
        - {name: bpffs, hostPath: {path: /sys/fs/bpf, type: Directory}}
        - {name: sysctl, hostPath: {path: /proc/sys/net, type: Directory}}
        - {name: cni-bin, hostPath: {path: "/opt/cni/bin", type: DirectoryOrCreate}}
        - {name: cni-conf, hostPath: {path: "/etc/cni/net.d", type: DirectoryOrCreate}}
        - {name: host-etc, hostPath: {path: /etc, type: Directory}}
        - {name: host-var-lib, hostPath: {path: /var/lib, type: Directory}}
