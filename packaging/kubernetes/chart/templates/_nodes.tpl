{{/*
Which node each pod is. The id of a removed node is never used again, so a pod that returns after the cluster has shrunk needs
another id and an empty directory. The ConfigMap highwater-brokers remembers what that takes. This adds to `.cluster`:

  ids      by the number of a pod: its node id, or "" if the chart does not know it
  leaving  by the name of a pod that this release takes away: its node id
  retired  by the name of a pod: the ids with which it has left, including now
  drains   whether the chart's Jobs drain and remove the nodes that leave
*/}}
{{- define "highwater.inspectNodes" -}}
{{- $cluster := .cluster }}
{{- $replicas := int .Values.replicas }}
{{- $stored := dict }}
{{- /* Without volumes, the ConfigMap is what an earlier cluster has left. */}}
{{- if or $cluster.set $cluster.claims }}
{{- $stored = lookup "v1" "ConfigMap" .Release.Namespace "highwater-brokers" | dig "data" "nodes.json" "{}" | fromJson }}
{{- end }}
{{- $known := $stored.ids | default list }}
{{- $retired := $stored.retired | default dict }}
{{- $chosen := .Values.nodeIds | default dict }}
{{- $secret := (lookup "v1" "Secret" .Release.Namespace "highwater").data | default dict }}
{{- $ids := list }}
{{- $leaving := dict }}

{{- range $number := until (max $replicas (len $known) (dig "spec" "replicas" 0 $cluster.set) | int) }}
{{- $pod := printf "highwater-%d" $number }}
{{- $earlier := get $retired $pod | default list }}
{{- $isKnown := lt $number (len $known) }}
{{- $id := "" }}
{{- if eq $cluster.source "secret" }}
{{- $id = get $secret (print $pod ".pem") | b64dec | include "highwater.certifiedId" }}
{{- else if and (hasKey $chosen $pod) (or (lt $number $replicas) (not $isKnown)) }}
{{- $id = get $chosen $pod | int | toString }}
{{- else if $isKnown }}
{{- $id = index $known $number }}
{{- else if or (ne $cluster.source "none") $earlier (not (has $pod $cluster.claims)) }}
{{- /* Where an open cluster has assigned ids itself, it may have used any of the low ones. */}}
{{- $id = add $number 1 (mul 1000 (add (len $earlier) (has "" $ids | ternary 1 0))) | toString }}
{{- end }}
{{- if lt $number $replicas }}
{{- $ids = append $ids $id }}
{{- else }}
{{- $_ := set $leaving $pod $id }}
{{- $_ := set $retired $pod (append $earlier $id) }}
{{- end }}
{{- end }}

{{- $isManual := eq (int .Values.update.drainedTo) $replicas }}
{{- $_ := set $cluster "ids" $ids }}
{{- $_ := set $cluster "leaving" $leaving }}
{{- $_ := set $cluster "retired" $retired }}
{{- $_ := set $cluster "drains" (and .Release.IsUpgrade (not $isManual) (not (has "" (values $leaving)))) }}
{{- end }}

{{/* The node id in a chain of PEM, or nothing. In DER the URI follows its length, and the next byte may look like a digit. */}}
{{- define "highwater.certifiedId" -}}
{{- $id := "" }}
{{- range regexFindAll "CERTIFICATE-----[A-Za-z0-9+/=\\s]+-----END" . -1 }}
{{- with trimPrefix "CERTIFICATE-----" . | trimSuffix "-----END" | nospace | b64dec | regexFind "(?s).highwater://[^/]+/node/[0-9]+" }}
{{- $id = substr 1 (index . 0 | add1 | int) . | regexFind "[0-9]+$" }}
{{- end }}
{{- end }}
{{- $id }}
{{- end }}

{{/* All pods are seeds. A cluster forms only if every seed answers and has none, so empty volumes cannot form a second one. */}}
{{- define "highwater.seeds" -}}
{{- $seeds := list }}
{{- range until (int .root.Values.replicas) }}
{{- $seeds = append $seeds (printf "highwater-%d.highwater.%s.svc:%d" . $.namespace (eq $.root.cluster.source "none" | ternary 7171 7175)) }}
{{- end }}
{{- join "," $seeds }}
{{- end }}
