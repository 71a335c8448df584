{{/* Names, labels and numbers that several objects share. */}}

{{/* Kubernetes allows no change of a StatefulSet's selector, and this one is released in deploy/kubernetes. */}}
{{- define "outpost.selector" -}}
app.kubernetes.io/name: {{ .Release.Name }}
{{- end }}

{{- define "outpost.labels" -}}
{{ include "outpost.selector" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
{{- end }}

{{- define "outpost.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "outpost.clusterCa" }}{{ .Values.secrets.clusterCa | default (print .Release.Name "-cluster-ca") }}{{ end }}
{{- define "outpost.listenerCa" }}{{ .Values.secrets.listenerCa | default (print .Release.Name "-listener-ca") }}{{ end }}
{{- define "outpost.token" }}{{ .Values.secrets.token | default (print .Release.Name "-token") }}{{ end }}
{{- define "outpost.users" }}{{ .Values.secrets.users | default (print .Release.Name "-users") }}{{ end }}

{{- define "outpost.scheme" }}{{ ternary "https" "http" .Values.api.tls }}{{ end }}

{{/* The replicas of the installed StatefulSet; 0 before the install, and without a connection to Kubernetes. */}}
{{- define "outpost.installedReplicas" -}}
{{ lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "spec" "replicas" 0 }}
{{- end }}

{{/* The bytes of a quantity such as 1.5Gi, which Kubernetes stores as 1536Mi. */}}
{{- define "outpost.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{ mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[A-Za-z]*$" .)) | int64 }}
{{- end }}
