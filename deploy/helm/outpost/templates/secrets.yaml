{{- /* The Secrets that the values do not name. One that exists keeps its data. */}}
{{- $kinds := ternary (list "clusterCa" "listenerCa" "token" "users") (list "users") (empty .Values.secrets.issued) }}
{{- range $kind := $kinds }}
{{- if not (get $.Values.secrets $kind) }}
{{- $name := include (print "outpost." $kind) $ }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "outpost.labels" $ | nindent 4 }}
  annotations:
    # The volumes outlive `helm uninstall` too, and devices and leaves trust these CAs.
    helm.sh/resource-policy: keep
    {{- if eq $kind "clusterCa" }}
    outpost/cluster-name: {{ quote $.Values.clusterName }}
    {{- end }}
data:
  {{- with (lookup "v1" "Secret" $.Release.Namespace $name).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- include (print "outpost.new." $kind) $ | nindent 2 }}
  {{- end }}
{{- end }}
{{- end }}
