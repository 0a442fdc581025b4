{{/* Names are fixed: a cluster has one pod network. */}}
{{- define "overlay.metadata" -}}
name: overlay
labels:
  app.kubernetes.io/name: overlay
{{- end }}

{{/* TOML allows each section once, so the lines of extraConfig join those of the other values. */}}
{{- define "overlay.config" -}}
{{- $listen := printf "%s:%v" .Values.metrics.address .Values.metrics.port }}
{{- $values := dict "cluster" (dict "engine" "kubernetes") "metrics" (dict "listen" $listen) }}
{{- $values = merge $values (dict "cluster.kubernetes" .Values.kubernetes "node" .Values.node "firewall" .Values.firewall) }}
{{- $order := list "cluster" "cluster.kubernetes" "node" "firewall" "metrics" }}
{{- $extra := dict }}
{{- $section := "metrics" }}
{{- range .Values.extraConfig | default "" | replace "\r" "" | splitList "\n" | compact }}
  {{- if regexMatch `^\s*\[\s*[a-z_.]+\s*\]` . }}
    {{- $section = regexFind `[a-z_.]+` . }}
    {{- $order = append $order $section | uniq }}
  {{- else }}
    {{- $key := regexFind `^\s*[a-z_]+` . | trim }}
    {{- if hasKey (get $values $section | default dict) $key }}
      {{- fail (printf "extraConfig: another value sets %s.%s already; remove one of them" $section $key) }}
    {{- end }}
    {{- $_ := set $extra $section (append (get $extra $section | default list) .) }}
  {{- end }}
{{- end }}
{{- $sections := list }}
{{- range $name := $order }}
  {{- $lines := list }}
  {{- range $key, $value := get $values $name | default dict }}
    {{- $lines = append $lines (printf "%s = %s" $key (toJson $value)) }}
  {{- end }}
  {{- with concat $lines (get $extra $name | default list) }}
    {{- $sections = append $sections (printf "[%s]\n%s" $name (join "\n" .)) }}
  {{- end }}
{{- end }}
{{- join "\n\n" $sections }}
{{- end }}

{{/* An upgrade with --reuse-values may lack the value. */}}
{{- define "overlay.enabled" -}}
{{ if ne (toString .Values.enabled) "false" }}true{{ end }}
{{- end }}

{{- define "overlay.migrating" -}}
{{ if and (include "overlay.enabled" .) (.Values.kubernetes | default dict).migrate_from_flannel }}true{{ end }}
{{- end }}

{{/* Each node refuses this too, but only after it has been drained. Without a cluster, lookup finds nothing. */}}
{{- define "overlay.checkFlannel" -}}
{{- if and .Release.IsInstall (include "overlay.migrating" .) (not (regexMatch `(?m)^\s*encrypted\s*=` (include "overlay.config" .))) }}
{{- range (lookup "v1" "Node" "" "").items }}
{{- $backend := get (.metadata.annotations | default dict) "flannel.alpha.coreos.com/backend-type" }}
{{- if has $backend (list "wireguard" "ipsec" "extension") }}
{{- fail (printf "flannel's backend %q encrypts, but the nodes that have moved to overlay exchange plaintext; to accept that until the migration has ended, set kubernetes.encrypted=false; or else remove flannel first, and install with kubernetes.encrypted=true" $backend) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* These connections have the host's address in our network as their source, which the uninstall removes. */}}
{{- define "overlay.moveWarning" -}}
Moving a node back to flannel interrupts the connections through its NodePorts, and from its host to pods and Services; take it out of external load balancers first.
{{- end }}

{{/* The flags that say which other network plugins may be on a node. */}}
{{- define "overlay.neighbours" -}}
{{ if .Values.cni.allowOther }}, --allow-other{{ end }}{{ if include "overlay.migrating" . }}, --migrate-from-flannel{{ end }}
{{- end }}

{{/* Takes the context and a network plugin. In a migration, a label says which plugin each node uses. */}}
{{- define "overlay.nodeSelector" -}}
{{- $values := (first .).Values }}
{{- $label := include "overlay.migrating" (first .) | empty | ternary (dict) (dict "overlay/network" (last .)) }}
{{- toYaml (merge (deepCopy $label) ($values.nodeSelector | default dict)) }}
{{- end }}

{{/* Without their own network plugin, k3s, RKE2 and k0s use containerd's default directories. */}}
{{- define "overlay.cniVolumes" -}}
{{- $bin := "/opt/cni/bin" }}
{{- $conf := "/etc/cni/net.d" }}
{{- if eq (.Values.distribution | default "") "microk8s" }}
{{- $bin = "/var/snap/microk8s/current/opt/cni/bin" }}
{{- $conf = "/var/snap/microk8s/current/args/cni-network" }}
{{- end -}}
- {name: cni-bin, hostPath: {path: {{ .Values.cni.binDir | default $bin | quote }}, type: DirectoryOrCreate}}
- {name: cni-conf, hostPath: {path: {{ .Values.cni.confDir | default $conf | quote }}, type: DirectoryOrCreate}}
{{- end }}

{{- define "overlay.image" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* An image before 0.5.0 needs NODE_IP. The kubelet cannot set that variable while the Node has no address. */}}
{{- define "overlay.nodeEnv" -}}
- name: NODE_NAME
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
{{- if regexMatch `^v?0\.[0-4]\.` (.Values.image.tag | default "") }}
- name: NODE_IP
  valueFrom: {fieldRef: {fieldPath: status.hostIP}}
{{- end }}
{{- end }}

{{/* Fields common to the unprivileged containers. The caller appends the capabilities to add. */}}
{{- define "overlay.container" -}}
{{ include "overlay.image" . }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}
