# The manifests of ../kubernetes, with NetworkPolicies enforced. Upgrade from this directory too.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
patches:
  - patch: |
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: overlay, namespace: kube-system}
      data:
        overlay.toml: |
          [cluster]
          engine = "kubernetes"

          [cluster.kubernetes]
          enforce_policies = true

          [metrics]
          listen = "127.0.0.1:9641"
  # The agents read their configuration at startup, so a switch between the directories must replace them.
  - patch: |
      apiVersion: apps/v1
      kind: DaemonSet
      metadata: {name: overlay, namespace: kube-system}
      spec:
        template:
          metadata:
            annotations: {overlay/policy: enforce}
