{{- if include "overlay.migrating" . }}
# Uninstalls overlay from the nodes that are labelled overlay/network=flannel, and then becomes ready.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: overlay-rollback
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: overlay-rollback
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: overlay-rollback
  template:
    metadata:
      labels:
        app.kubernetes.io/name: overlay-rollback
    spec:
      serviceAccountName: overlay
      hostNetwork: true
      enableServiceLinks: false
      priorityClassName: system-node-critical
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      nodeSelector:
        {{- include "overlay.nodeSelector" (list . "flannel") | nindent 8 }}
      tolerations:
        {{- toYaml .Values.tolerations | nindent 8 }}
      securityContext:
        seccompProfile: {type: RuntimeDefault}
        seLinuxOptions: {type: spc_t, level: s0}
      containers:
        - name: uninstall
          args: [kubernetes, uninstall, --wait, --host-root=/host, --run-dir=/host/run/overlay, --state-dir=/host/var/lib/overlay]
          {{- include "overlay.container" . | nindent 10 }}
              add: [BPF, DAC_OVERRIDE, NET_ADMIN]
          env:
            {{- include "overlay.nodeEnv" . | nindent 12 }}
            - {name: OVERLAY_PIN_DIR, value: /host/sys/fs/bpf/overlay}
            - {name: OVERLAY_SYSCTL_DIR, value: /host/proc/sys/net}
          # The agent may still listen on this port, but has no such path.
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: {{ .Values.metrics.port }}, path: /uninstalled}
            periodSeconds: 1
          volumeMounts:
            - {name: config, mountPath: /etc/overlay, readOnly: true}
            - {name: bpffs, mountPath: /host/sys/fs/bpf}
            - {name: sysctl, mountPath: /host/proc/sys/net}
            - {name: host-run, mountPath: /host/run}
            - {name: host-var-lib, mountPath: /host/var/lib}
            - {name: host-etc, mountPath: /host/etc, readOnly: true}
            - {name: cni-bin, mountPath: /opt/cni/bin}
            - {name: cni-conf, mountPath: /etc/cni/net.d}
      volumes:
        - {name: config, configMap: {name: overlay}}
        - {name: bpffs, hostPath: {path: /sys/fs/bpf, type: Directory}}
        - {name: sysctl, hostPath: {path: /proc/sys/net, type: Directory}}
        - {name: host-run, hostPath: {path: /run, type: Directory}}
        - {name: host-var-lib, hostPath: {path: /var/lib, type: Directory}}
        - {name: host-etc, hostPath: {path: /etc, type: Directory}}
        {{- include "overlay.cniVolumes" . | nindent 8 }}
{{- end }}
