{{/* With --reuse-values, Helm leaves out the values that are newer than the release. So no template may rely on their defaults. */}}

{{- define "highwater.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default (printf "%s-scratch" .Chart.AppVersion) }}
{{- end }}

{{/* What the pods of brokers and of Jobs need to start. */}}
{{- define "highwater.placement" -}}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
nodeSelector:
  {{- toYaml (.Values.nodeSelector | default dict) | nindent 2 }}
{{- end }}

{{/* Takes a map of defaults and the map of the user, in which null removes a key. */}}
{{- define "highwater.override" -}}
{{- $result := first . }}
{{- range $key, $value := last . }}
{{- $result = kindIs "invalid" $value | ternary (omit $result $key) (set $result $key $value) }}
{{- end }}
{{- toYaml $result }}
{{- end }}

{{- define "highwater.podSecurity" -}}
{{- $defaults := dict "runAsNonRoot" true "runAsUser" 7171 "runAsGroup" 7171 "fsGroup" 7171
  "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- include "highwater.override" (list $defaults .Values.podSecurityContext) }}
{{- end }}

{{- define "highwater.containerSecurity" -}}
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- include "highwater.override" (list $defaults .Values.securityContext) }}
{{- end }}

{{/* The Secret and the key with the password of the user admin. */}}
{{- define "highwater.password" -}}
{{- if eq .cluster.source "secret" -}}
{ name: highwater, key: admin.password }
{{- else -}}
{ name: {{ .Values.security.certManager.adminSecret | default "highwater-admin" | quote }}, key: password }
{{- end }}
{{- end }}

{{/* The Secret and the key with the authorities of the nodes. */}}
{{- define "highwater.trust" -}}
{{- if eq .cluster.source "secret" -}}
{ name: highwater, key: nodes-ca.pem }
{{- else if eq .cluster.source "chart" -}}
{{- /* Not highwater-certificates, which is missing during the upgrade that renews them. */ -}}
{ name: highwater-authority, key: tls.crt }
{{- else -}}
{ name: {{ .Values.security.certManager.trustSecret | default "highwater-0-tls" | quote }}, key: ca.crt }
{{- end }}
{{- end }}

{{/* The metadata of an object. Takes the root, its name, and optionally its own labels and annotations. */}}
{{- define "highwater.metadata" -}}
name: {{ .name }}
{{- with merge (dict) (.labels | default dict) (.root.Values.commonLabels | default dict) }}
labels:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with merge (dict) (.annotations | default dict) (.root.Values.commonAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The metadata of a pod. Takes the root, its app.kubernetes.io/name, and the values with podLabels and podAnnotations. */}}
{{- define "highwater.podMetadata" -}}
labels:
  {{- merge (dict "app.kubernetes.io/name" .name) (.values.podLabels | default dict) (.root.Values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with merge (dict) (.annotations | default dict) (.values.podAnnotations | default dict) (.root.Values.commonAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "highwater.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ .name | default (.create | default false | ternary "highwater" "") }}{{ end }}
{{- end }}

{{/* Empty without the Service highwater-bootstrap. */}}
{{- define "highwater.bootstrapHost" -}}
{{- with .Values.external }}
{{- if and .type (.bootstrap).enabled }}{{ .bootstrap.host | default (replace "*" "highwater-bootstrap" .host) }}{{ end }}
{{- end }}
{{- end }}

{{/* The port of the listener `schemas` or `http`, if it is on. Takes the root and that name. */}}
{{- define "highwater.port" -}}
{{- get (include "highwater.allSettings" (first .) | fromYaml) (print (last .) ".listen") | regexFind "[0-9]+$" }}
{{- end }}

{{/* The names and addresses under which clients reach a pod. Takes the root, the pod's name and its namespace. */}}
{{- define "highwater.hosts" -}}
{{- $values := .root.Values }}
{{- $service := printf "highwater.%s.svc" .namespace }}
{{- $full := printf "%s.%s" $service ($values.clusterDomain | default "cluster.local") }}
{{- $hosts := list (print .pod "." $service) $service "highwater" (print "highwater." .namespace) $full (print .pod "." $full) }}
{{- range concat (list $values.external.host (include "highwater.bootstrapHost" .root)) ($values.security.extraNames | default list) | compact }}
{{- $hosts = append $hosts (replace "*" $.pod .) }}
{{- end }}
{{- uniq $hosts | toJson }}
{{- end }}

{{/* The alternative names of a pod's certificate, as `names` and `addresses`. Takes the root and the pod's name. */}}
{{- define "highwater.certified" -}}
{{- $root := first . }}
{{- $hosts := include "highwater.hosts" (dict "root" $root "pod" (last .) "namespace" $root.Release.Namespace) | fromJsonArray }}
{{- $found := dict "names" list "addresses" list }}
{{- /* `kubectl exec` and `kubectl port-forward` use the loopback address. */}}
{{- range concat $hosts (list "localhost" "127.0.0.1") | uniq }}
{{- $kind := regexMatch "^[0-9.]+$|:" . | ternary "addresses" "names" }}
{{- $_ := set $found $kind (append (get $found $kind) .) }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{/* A size in bytes. Kubernetes respells sizes: 1.5Gi becomes 1536Mi. */}}
{{- define "highwater.bytes" -}}
{{- $bytes := regexFind "^[0-9.]+" . }}
{{- range until (get (dict "k" 1 "K" 1 "M" 2 "G" 3 "T" 4 "P" 5 "E" 6) (regexFind "[kKMGTPE]" .) | int) }}
{{- $bytes = mulf $bytes (hasSuffix "i" $ | ternary 1024 1000) }}
{{- end }}
{{- hasSuffix "m" . | ternary 1000 1 | divf $bytes | ceil | int64 }}
{{- end }}
