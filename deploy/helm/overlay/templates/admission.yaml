{{- if and (include "overlay.enabled" .) (.Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy") -}}
# RBAC cannot limit an agent to its own Node, whose annotations have the VTEP address and the public key. Nor can it keep
# the agent from the Node's labels, which attract other tenants' pods.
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
  variables:
    # The old and the new object, in both orders.
    - name: pairs
      expression: "[[dyn(object), dyn(oldObject)], [dyn(oldObject), dyn(object)]]"
  validations:
    # The token of a pod names its node. Only an administrator can create one that does not.
    - expression: >-
        request.userInfo.?extra[?"authentication.kubernetes.io/node-name"].orValue([])
        .all(node, node == object.metadata.name)
      message: an overlay agent may change only its own Node
    - expression: >-
        variables.pairs.all(pair,
          pair[0].metadata.all(field,
            field in ["annotations", "managedFields", "resourceVersion"] ||
            pair[1].metadata[?field] == pair[0].metadata[?field]) &&
          pair[0].metadata.?annotations.orValue({}).all(name,
            name.startsWith("overlay/") || pair[1].metadata.?annotations[?name] == pair[0].metadata.?annotations[?name]) &&
          pair[0].?spec == pair[1].?spec &&
          pair[0].?status.orValue({}).all(field,
            field == "conditions" || pair[1].?status[?field] == pair[0].?status[?field]) &&
          pair[0].?status.?conditions.orValue([]).all(condition,
            condition.type == "NetworkUnavailable" || condition in pair[1].?status.?conditions.orValue([])))
      message: an overlay agent may change only the annotations overlay/* and the condition NetworkUnavailable
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  {{- include "overlay.metadata" . | nindent 2 }}
spec:
  policyName: overlay
  validationActions: [Deny]
{{- end }}
