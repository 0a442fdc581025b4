{{/* Names are fixed: a cluster has one pod network. */}}
{{- define "overlay.metadata" -}}
name: overlay
labels:
  app.kubernetes.io/name: overlay
{{- end }}

{{- define "overlay.config" -}}
[cluster]
engine = "kubernetes"
{{- with .Values.kubernetes }}

[cluster.kubernetes]
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- with .Values.node }}

[node]
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- with .Values.firewall }}

[firewall]
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}

[metrics]
listen = "{{ .Values.metrics.address }}:{{ .Values.metrics.port }}"
{{- with .Values.extraConfig }}

{{ . }}
{{- end }}
{{- end }}

{{/* Fields common to all containers. The caller appends the capabilities to add. */}}
{{- define "overlay.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}
