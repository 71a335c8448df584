{{- /*
Before an upgrade to fewer replicas, the members that go leave the cluster, the last one first. Kubernetes runs init
containers in turn, and the image has no shell for a loop. A failure ends the upgrade, and no pod is removed.
*/}}
{{- $name := .Release.Name }}
{{- $wanted := int .Values.replicas }}
{{- $installed := include "outpost.installedReplicas" . | int }}
{{- if and .Values.scaleDown.leave (gt $installed $wanted) -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-leave
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    # The Job stays until the next one, because its log names the data that a leave does not move.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 0
  template:
    metadata:
      # Not the labels of the members, which the Services and the budget select.
      labels:
        app.kubernetes.io/name: {{ $name }}-leave
        app.kubernetes.io/instance: {{ $name }}
    spec:
      {{- include "outpost.podSettings" . | nindent 6 }}
      restartPolicy: Never
      securityContext:
        {{- include "outpost.podSecurity" . | nindent 8 }}
      {{- range $ordinal := untilStep (sub $installed 1 | int) (sub $wanted 1 | int) -1 }}
      {{- if eq $ordinal $wanted }}
      containers:
      {{- else if eq $ordinal (sub $installed 1) }}
      initContainers:
      {{- end }}
        - name: {{ $name }}-{{ $ordinal }}
          {{- include "outpost.containerSettings" $ | nindent 10 }}
          args:
            - drain
            - --leave
            - --heir={{ $name }}-{{ mod $ordinal $wanted }}
            - --timeout={{ $.Values.scaleDown.timeoutSeconds }}
            - --url={{ include "outpost.scheme" $ }}://{{ $name }}-{{ $ordinal }}.{{ $name }}-peers:18080
            - --token-file=/run/outpost/token
            {{- if $.Values.api.tls }}
            - --cafile=/run/outpost/ca.pem
            {{- end }}
          volumeMounts:
            - {name: access, mountPath: /run/outpost, readOnly: true}
      {{- end }}
      volumes:
        - name: access
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ include "outpost.token" . | quote }}
                  items: [{key: token, path: token}]
              - secret:
                  name: {{ include "outpost.listenerCa" . | quote }}
                  items: [{key: ca.pem, path: ca.pem}]
{{- end }}
