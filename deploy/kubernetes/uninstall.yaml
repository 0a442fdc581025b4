# Replaces the agent on every node with a pod that uninstalls overlay and then becomes ready.
# As a patch, it keeps the image and directories that you set with Kustomize or Helm.
#   kubectl -n kube-system patch daemonset overlay --patch-file uninstall.yaml
#   kubectl -n kube-system rollout status daemonset overlay
#   kubectl delete -f overlay.yaml
spec:
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 100%
  template:
    spec:
      initContainers: null
      containers:
        - name: agent
          args:
            - kubernetes
            - uninstall
            - --wait
            - --host-root=/host
            - --run-dir=/host/run/overlay
            - --state-dir=/host/var/lib/overlay
          securityContext:
            capabilities:
              add: [BPF, DAC_OVERRIDE, NET_ADMIN]
          volumeMounts:
            # A mount point cannot be removed, so the parent directories are mounted instead.
            - {mountPath: /run/overlay, $patch: delete}
            - {mountPath: /var/lib/overlay, $patch: delete}
            - {name: host-run, mountPath: /host/run}
            - {name: host-var-lib, mountPath: /host/var/lib}
            - {name: host-etc, mountPath: /host/etc, readOnly: true}
            - {name: cni-bin, mountPath: /opt/cni/bin}
            - {name: cni-conf, mountPath: /etc/cni/net.d}
      volumes:
        - {name: run, $patch: delete}
        - {name: state, $patch: delete}
        - {name: host-run, hostPath: {path: /run, type: Directory}}
