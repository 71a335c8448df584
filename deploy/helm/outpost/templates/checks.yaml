{{- /* Mistakes that values.schema.json cannot see. Each message begins with the key. This file renders no object. */}}
{{- $values := .Values }}
{{- $namespace := .Release.Namespace }}
{{- $installed := lookup "apps/v1" "StatefulSet" $namespace .Release.Name }}

{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" .Release.Name) }}
{{- fail "the release's name: pods and Services get it, so it has up to 40 of a-z, 0-9 and -, and begins with a letter" }}
{{- end }}

{{- range $key := list "config" "liveConfig" }}
{{- with (get $values $key | fromToml).Error }}
{{- fail (printf "%s: this is no TOML: %s" $key .) }}
{{- end }}
{{- end }}

{{- range $key := list "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/version" }}
{{- if hasKey $values.podLabels $key }}
{{- fail (printf "podLabels: the chart sets %s" $key) }}
{{- end }}
{{- end }}

{{- with $values.resources.requests.memory }}
{{- if gt (include "outpost.bytes" . | int64) (include "outpost.bytes" $values.resources.limits.memory | int64) }}
{{- fail "resources.requests.memory: it is above resources.limits.memory" }}
{{- end }}
{{- end }}

{{- if and $values.leaves.enabled (eq $values.leaves.service.type "LoadBalancer") (not $values.leaves.host) }}
{{- fail "leaves.host: sites outside Kubernetes need a name for each load balancer, such as {pod}.example.org" }}
{{- end }}

{{- if and (not $values.api.tls) (ne $values.api.service.type "ClusterIP") }}
{{- fail "api.service.type: without api.tls, the token would leave Kubernetes unencrypted" }}
{{- end }}

{{- $files := dict "clusterCa" (list "ca.pem" "ca.key") "listenerCa" (list "ca.pem" "ca.key") }}
{{- $files = merge $files (dict "token" (list "token") "users" (list "users.toml")) }}
{{- if $values.secrets.issued }}
{{- range $key := list "clusterCa" "listenerCa" "token" }}
{{- if get $values.secrets $key }}
{{- fail (printf "secrets.%s: secrets.issued takes its place, so set only one of them" $key) }}
{{- end }}
{{- end }}
{{- if $values.hosts }}
{{- fail "hosts: with secrets.issued, the names are those of your server.pem" }}
{{- end }}
{{- if $values.leaves.enabled }}
{{- fail "leaves.enabled: leaves need the key of the cluster's CA, which secrets.issued does not have" }}
{{- end }}
{{- if and $values.scaleDown.leave (gt (include "outpost.installedReplicas" . | int) (int $values.replicas)) }}
{{- fail "replicas: with secrets.issued, run `outpost drain --leave` in each pod that goes, and set scaleDown.leave=false" }}
{{- end }}
{{- $needed := list "ca.pem" "server.pem" "server.key" "token" }}
{{- range until (int $values.replicas) }}
{{- $needed = concat $needed (list (printf "%s-%d.pem" $.Release.Name .) (printf "%s-%d.key" $.Release.Name .)) }}
{{- end }}
{{- $_ := set $files "issued" $needed }}
{{- end }}

{{- /* A Secret that does not exist yet is no mistake: another tool may create it, and the pods wait. */}}
{{- range $key, $needed := $files }}
{{- with $name := get $values.secrets $key }}
{{- with $secret := lookup "v1" "Secret" $namespace $name }}
{{- range $needed }}
{{- if not (hasKey ($secret.data | default dict) .) }}
{{- fail (printf "secrets.%s: the Secret %s lacks %s" $key $name .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- if not $values.secrets.issued }}
{{- $ca := lookup "v1" "Secret" $namespace (include "outpost.clusterCa" .) }}
{{- $named := dig "metadata" "annotations" "outpost/cluster-name" $values.clusterName $ca }}
{{- if ne $named $values.clusterName }}
{{- fail (printf "clusterName: the CA in the Secret %s is for the cluster %s" $ca.metadata.name $named) }}
{{- end }}
{{- end }}

{{- with $installed }}
{{- $claim := (first .spec.volumeClaimTemplates).spec }}
{{- range $key, $present := dict "className" ($claim.storageClassName | default "") "accessMode" (first $claim.accessModes) }}
{{- if ne $present (get $values.storage $key) }}
{{- fail (printf "storage.%s: it is %q, and Kubernetes allows no change after the install" $key $present) }}
{{- end }}
{{- end }}
{{- if ne (include "outpost.bytes" $claim.resources.requests.storage) (include "outpost.bytes" $values.storage.size) }}
{{- fail (printf "storage.size: it is %s, and Kubernetes allows no change here; enlarge each claim" $claim.resources.requests.storage) }}
{{- end }}
{{- end }}
