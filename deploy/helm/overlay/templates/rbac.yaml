{{- if include "overlay.enabled" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "overlay.metadata" . | nindent 2 }}
  namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "overlay.metadata" . | nindent 2 }}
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
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- include "overlay.metadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: overlay
subjects:
  - kind: ServiceAccount
    name: overlay
    namespace: {{ .Release.Namespace }}
{{- end }}
