apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
data:
  outpost.toml: |
    {{- include "outpost.toml" . | nindent 4 }}
  config.toml: {{ toJson .Values.config }}
  live.toml: {{ toJson .Values.liveConfig }}
