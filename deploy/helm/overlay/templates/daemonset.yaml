{{- if include "overlay.enabled" . -}}
{{- include "overlay.checkFlannel" . -}}
{{- $isMicroK8s := eq (.Values.distribution | default "") "microk8s" -}}
{{- $isK3s := eq (.Values.distribution | default "") "k3s" -}}
{{- $k3sBin := and $isK3s (not .Values.cni.binDir) -}}
{{- $k3sConf := and $isK3s (not .Values.cni.confDir) -}}
{{- $annotationFlag := (.Values.kubernetes | default dict).allow_ips_annotation | empty | ternary "" ", --allow-ips-annotation" -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "overlay.metadata" . | nindent 2 }}
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: overlay
  # No surge: only one agent can run on a node. Traffic continues while it is replaced.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: {{ .Values.maxUnavailable }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: overlay
        {{- range $key, $value := omit (.Values.podLabels | default dict) "app.kubernetes.io/name" }}
        {{ quote $key }}: {{ quote $value }}
        {{- end }}
      annotations:
        {{- range $key, $value := omit (.Values.podAnnotations | default dict) "kubectl.kubernetes.io/default-container" "checksum/config" }}
        {{ quote $key }}: {{ quote $value }}
        {{- end }}
        kubectl.kubernetes.io/default-container: agent
        checksum/config: {{ include "overlay.config" . | sha256sum }}
    spec:
      serviceAccountName: overlay
      hostNetwork: true
      enableServiceLinks: false
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 10
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      nodeSelector:
        {{- include "overlay.nodeSelector" (list . "overlay") | nindent 8 }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations:
        {{- toYaml .Values.tolerations | nindent 8 }}
      securityContext:
        seccompProfile: {type: RuntimeDefault}
        # The default SELinux type can neither load BPF programs nor write host files.
        seLinuxOptions: {type: spc_t, level: s0}
      initContainers:
        {{- if .Values.mountBpffs }}
        - name: mount-bpffs
          args: [kubernetes, mount-bpffs]
          {{- include "overlay.image" . | nindent 10 }}
          # Only a privileged container may propagate a mount to the host.
          securityContext: {privileged: true}
          volumeMounts:
            - {name: bpffs, mountPath: /host/sys/fs/bpf, mountPropagation: Bidirectional}
        {{- end }}
        - name: check-node
          args: [kubernetes, check-node, --pin-dir=/host/sys/fs/bpf/overlay{{ include "overlay.neighbours" . }}]
          {{- include "overlay.container" . | nindent 10 }}
              # To probe the kernel, and to read the CNI directory.
              add: [BPF, DAC_OVERRIDE, NET_ADMIN, PERFMON]
          {{- if include "overlay.migrating" . }}
          env:
            {{- include "overlay.nodeEnv" . | nindent 12 }}
          {{- end }}
          volumeMounts:
            {{- if include "overlay.migrating" . }}
            - {name: config, mountPath: /etc/overlay, readOnly: true}
            {{- end }}
            - {name: bpffs, mountPath: /host/sys/fs/bpf, readOnly: true}
            - {name: cni-conf, mountPath: /etc/cni/net.d, readOnly: true}
        {{- /* k3s reads its own directories while its flannel is on, and the default ones with --flannel-backend=none. */}}
        {{- range $prefix := $k3sBin | ternary (list "" "k3s-") (list "") }}
        - name: install-{{ $prefix }}plugin
          args: [kubernetes, install-plugin, --host-root=/host{{ if $prefix }}, --bin-dir=/k3s/bin{{ end }}]
          {{- include "overlay.container" $ | nindent 10 }}
              # With some installers, the CNI directories are not owned by root.
              add: [DAC_OVERRIDE]
          volumeMounts:
            - {name: {{ $prefix }}cni-bin, mountPath: {{ $prefix | empty | ternary "/opt/cni/bin" "/k3s/bin" }}}
            - {name: run, mountPath: /run/overlay}
            # The kubelet's kubeconfig is in one of these. Only its server URL is used.
            - {name: host-etc, mountPath: /host/etc, readOnly: true}
            - {name: host-var-lib, mountPath: /host/var/lib, readOnly: true}
            {{- if $isMicroK8s }}
            - {name: host-credentials, mountPath: /host/var/snap/microk8s/current/credentials, readOnly: true}
            {{- end }}
        {{- end }}
        # Last, because the runtime calls the plugin as soon as this file exists.
        - name: install-config
          args: [kubernetes, install-config{{ include "overlay.neighbours" . }}{{ $annotationFlag }}]
          {{- include "overlay.container" . | nindent 10 }}
              add: [DAC_OVERRIDE]
          volumeMounts:
            - {name: cni-conf, mountPath: /etc/cni/net.d}
        {{- if $k3sConf }}
        # k3s never deletes the configuration of its flannel, so that file is no conflict.
        - name: install-k3s-config
          args: [kubernetes, install-config, --conf-dir=/k3s/net.d, --allow-other{{ if include "overlay.migrating" . }}, --migrate-from-flannel{{ end }}{{ $annotationFlag }}]
          {{- include "overlay.container" . | nindent 10 }}
              add: [DAC_OVERRIDE]
          volumeMounts:
            - {name: k3s-cni-conf, mountPath: /k3s/net.d}
        {{- end }}
      containers:
        - name: agent
          args: [agent]
          {{- include "overlay.container" . | nindent 10 }}
              # NET_BIND_SERVICE reserves host ports below 1024. The others load programs and create devices.
              add: [BPF, NET_ADMIN, NET_BIND_SERVICE, PERFMON]
          env:
            {{- include "overlay.nodeEnv" . | nindent 12 }}
            # An unprivileged container cannot write to its own /sys and /proc/sys.
            - {name: OVERLAY_PIN_DIR, value: /host/sys/fs/bpf/overlay}
            - {name: OVERLAY_SYSCTL_DIR, value: /host/proc/sys/net}
          ports:
            - {name: metrics, containerPort: {{ .Values.metrics.port }}}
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
            {{- toYaml .Values.resources | nindent 12 }}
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
        {{- include "overlay.cniVolumes" . | nindent 8 }}
        {{- if $k3sBin }}
        - {name: k3s-cni-bin, hostPath: {path: /var/lib/rancher/k3s/data/cni, type: DirectoryOrCreate}}
        {{- end }}
        {{- if $k3sConf }}
        - {name: k3s-cni-conf, hostPath: {path: /var/lib/rancher/k3s/agent/etc/cni/net.d, type: DirectoryOrCreate}}
        {{- end }}
        - {name: host-etc, hostPath: {path: /etc, type: Directory}}
        - {name: host-var-lib, hostPath: {path: /var/lib, type: Directory}}
        {{- if $isMicroK8s }}
        - {name: host-credentials, hostPath: {path: /var/snap/microk8s/current/credentials, type: Directory}}
        {{- end }}
{{- end }}
