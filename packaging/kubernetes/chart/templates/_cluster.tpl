{{/*
Looks at the namespace once, and stores the result in `.cluster` for all templates:

  isVisible  false for `helm template`, whose lookups find nothing
  set        the StatefulSet as it runs, if there is one
  claims     the pods that have a volume claim
  unready    the pods of that StatefulSet that are missing or not ready
  isRolling  whether Kubernetes restarts the pods after a change
  running    the source of the certificates of that StatefulSet
  source     the source to use: chart, secret, cert-manager or none
  issued     with the source `chart`: the revision that made the Secret highwater-certificates, in base64

It also adds what _nodes.tpl describes.
*/}}
{{- define "highwater.inspect" -}}
{{- if not .cluster }}
{{- $namespace := .Release.Namespace }}
{{- $claims := lookup "v1" "PersistentVolumeClaim" $namespace "" }}
{{- $cluster := dict "isVisible" (not (empty $claims)) "claims" list "unready" list "running" "" }}
{{- $_ := set . "cluster" $cluster }}
{{- range $claims.items }}
{{- if regexMatch "^data-highwater-[0-9]+$" .metadata.name }}
{{- $_ := set $cluster "claims" (trimPrefix "data-" .metadata.name | append $cluster.claims) }}
{{- end }}
{{- end }}

{{- $_ := set $cluster "set" (lookup "apps/v1" "StatefulSet" $namespace "highwater") }}
{{- $_ := set $cluster "isRolling" (ne (toString .Values.update.strategy) "OnDelete") }}
{{- with $cluster.set }}
{{- range until (int .spec.replicas) }}
{{- $name := printf "highwater-%d" . }}
{{- $pod := lookup "v1" "Pod" $namespace $name }}
{{- $isReady := false }}
{{- range ($pod.status).conditions }}
{{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp)) }}
{{- end }}
{{- if not $isReady }}
{{- $_ := set $cluster "unready" (append $cluster.unready $name) }}
{{- end }}
{{- end }}
{{- $_ := set $cluster "running" "none" }}
{{- range .spec.template.spec.volumes }}
{{- if and (eq .name "certificates") .secret }}
{{- $_ := set $cluster "running" "secret" }}
{{- else if eq .name "certificates" }}
{{- $isOurs := eq (first .projected.sources).secret.name "highwater-certificates" }}
{{- $_ := set $cluster "running" (ternary "chart" "cert-manager" $isOurs) }}
{{- end }}
{{- end }}
{{- end }}

{{- $source := .Values.security.certificates }}
{{- if eq $source "auto" }}
{{- if has $cluster.running (list "chart" "secret") }}
{{- $source = $cluster.running }}
{{- else if or (not $cluster.isVisible) (lookup "v1" "Secret" $namespace "highwater") }}
{{- /* A chart that cannot see its authority would make a new one every time. */}}
{{- $source = "secret" }}
{{- else }}
{{- $source = "chart" }}
{{- end }}
{{- end }}
{{- $_ := set $cluster "source" $source }}
{{- if eq $source "chart" }}
{{- $issued := (lookup "v1" "Secret" $namespace "highwater-certificates").data | default dict }}
{{- $authority := (lookup "v1" "Secret" $namespace "highwater-authority").data | default dict }}
{{- $isKept := and $issued.revision (eq (get $issued "nodes-ca.pem") (get $authority "tls.crt")) }}
{{- $_ := set $cluster "issued" (empty $isKept | ternary (toString .Release.Revision | b64enc) $issued.revision) }}
{{- end }}
{{- include "highwater.inspectNodes" . }}
{{- end }}
{{- end }}
