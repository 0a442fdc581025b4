{{- if include "overlay.enabled" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "overlay.metadata" . | nindent 2 }}
  namespace: {{ .Release.Namespace }}
data:
  overlay.toml: |
    {{- include "overlay.config" . | nindent 4 | replace "\n    \n" "\n\n" }}
{{- end }}
