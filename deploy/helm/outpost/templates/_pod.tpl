{{/* Settings that the pods of the members and the pod of a leave share. They meet the `restricted` level. */}}

{{- define "outpost.podSettings" -}}
automountServiceAccountToken: false
# The links would be variables that begin with OUTPOST_, like the program's own.
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "outpost.podSecurity" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
fsGroupChangePolicy: OnRootMismatch
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "outpost.containerSettings" -}}
image: {{ include "outpost.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/*
The folder of the cluster's CA. It is on the pod's volume, because the node keeps the tokens of leaves and its evictions
beside the key. The key itself is only mounted there, and never reaches the volume.
*/}}
{{- define "outpost.issuerMounts" -}}
- {name: data, mountPath: /run/outpost/issuer, subPath: issuer}
- {name: cluster-ca, mountPath: /run/outpost/issuer/ca.pem, subPath: ca.pem, readOnly: true}
- {name: cluster-ca, mountPath: /run/outpost/issuer/ca.key, subPath: ca.key, readOnly: true}
{{- end }}
