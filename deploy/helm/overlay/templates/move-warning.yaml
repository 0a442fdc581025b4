{{- if and (include "overlay.migrating" .) (.Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy") -}}
# The client that moves a node back by its label gets a warning. This policy denies nothing.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: overlay-move-warning
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [nodes]
  validations:
    - expression: >-
        object.metadata.?labels[?"overlay/network"].orValue("") == "overlay" ||
        oldObject.metadata.?labels[?"overlay/network"].orValue("") != "overlay"
      message: {{ include "overlay.moveWarning" . | quote }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: overlay-move-warning
spec:
  policyName: overlay-move-warning
  validationActions: [Warn]
{{- end }}
