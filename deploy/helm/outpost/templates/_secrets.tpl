{{/* The generators of secrets.yaml. Each one gives the `data` of a Secret. */}}

{{/* Nodes check evictions with P-256 only, and take the cluster's name from the CA's. */}}
{{- define "outpost.new.clusterCa" -}}
{{- $ca := genCAWithKey (print "outpost cluster " .Values.clusterName) 3650 (genPrivateKey "ecdsa") -}}
ca.pem: {{ b64enc $ca.Cert }}
ca.key: {{ b64enc $ca.Key }}
{{- end }}

{{/* 50 years, like `outpost cert ca`, because a new CA takes a change at each device. */}}
{{- define "outpost.new.listenerCa" -}}
{{- $ca := genCAWithKey (print .Release.Name "-devices") 18250 (genPrivateKey "ecdsa") -}}
ca.pem: {{ b64enc $ca.Cert }}
ca.key: {{ b64enc $ca.Key }}
{{- end }}

{{- define "outpost.new.token" -}}
token: {{ randAlphaNum 40 | b64enc }}
{{- end }}

{{/*
Helm has no Argon2, so the hash is a salted SHA-512 in Mosquitto's form. A slow hash protects weak passwords, and this
one has 142 random bits.
*/}}
{{- define "outpost.new.users" -}}
{{- $password := randAlphaNum 24 }}
{{- $salt := randAlphaNum 12 }}
{{- $hash := printf "$6$%s$%s" (b64enc $salt) (include "outpost.sha512Base64" (print $password $salt)) -}}
password: {{ b64enc $password }}
users.toml: {{ printf "[[security.user]]\nname = \"admin\"\npassword = %q\napi_role = \"admin\"\n" $hash | b64enc }}
{{- end }}

{{/* Helm gives a digest in hexadecimal only. Three such digits are two of Base64, and a zero completes the last three. */}}
{{- define "outpost.sha512Base64" -}}
{{- $alphabet := splitList "" "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/" }}
{{- range regexFindAll "..." (print (sha512sum .) "0") -1 }}
{{- $bits := int (print "0x" .) }}
{{- index $alphabet (div $bits 64) }}{{ index $alphabet (mod $bits 64) }}
{{- end }}==
{{- end }}
