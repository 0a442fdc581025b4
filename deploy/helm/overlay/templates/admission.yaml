{{- if and (include "overlay.enabled" .) (.Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy") -}}
# RBAC cannot limit an agent to its own Node, whose annotations have the VTEP address and the public key.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "overlay.metadata" . | nindent 2 }}
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [nodes, nodes/status]
  matchConditions:
    - name: is-agent
      expression: request.userInfo.username == "system:serviceaccount:{{ .Release.Namespace }}:overlay"
  validations:
    # The token of a pod names its node. Only an administrator can create one that does not.
    - expression: >-
        request.userInfo.?extra[?"authentication.kubernetes.io/node-name"].orValue([])
        .all(node, node == object.metadata.name)
      message: an overlay agent may change only its own Node
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  {{- include "overlay.metadata" . | nindent 2 }}
spec:
  policyName: overlay
  validationActions: [Deny]
{{- end }}
