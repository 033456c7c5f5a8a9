{{- /* Changes of the number of brokers. _nodes.tpl has the rules. */}}
{{- include "highwater.inspect" . }}
{{- $cluster := .cluster }}
{{- if $cluster.isVisible }}
{{- $layout := list (len $cluster.ids) $cluster.retired | toJson | sha256sum | trunc 12 | printf "same-brokers-%s.toml" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- /* It describes the volumes, which outlive the release. */}}
  {{- include "highwater.metadata" (dict "root" . "name" "highwater-brokers" "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
data:
  nodes.json: {{ pick $cluster "ids" "retired" | toJson | quote }}
  seeds: {{ include "highwater.seeds" (dict "root" . "namespace" .Release.Namespace) }}
  {{ $layout }}: ""
  {{- range $number, $id := $cluster.ids }}
  {{- /* The directory of a former node stays as it is. */}}
  {{- $earlier := get $cluster.retired (printf "highwater-%d" $number) | len }}
  highwater-{{ $number }}.toml: |
    data.dir = "/var/lib/highwater/data{{ if $earlier }}-{{ add1 $earlier }}{{ end }}"
    {{- if and $id (eq $cluster.source "none") }}
    node.id = {{ $id }}
    {{- end }}
  {{- end }}

{{- /*
A rollback replays these objects without a look at the cluster: it would stop brokers that are not drained, or start removed
nodes. So it must find this revision's file in the ConfigMap of that moment.
*/}}
{{- $check := dict "name" "check" "args" (list "config" "check" (print "/files/" $layout) "--set=security.mode=off") }}
{{- include "highwater.job" (dict "root" . "name" "highwater-rollback-must-keep-the-brokers" "hook" "pre-rollback" "isOffline" true
  "commands" (list $check) "files" (list (dict "configMap" (dict "name" "highwater-brokers")))) }}

{{- else }}
{{- /*
The chart cannot see how many brokers run, but a hook can: it starts while this ConfigMap is still that of the previous sync.
There is a key for each lower number of brokers. If the Job finds the new number, it fails with that text in its error, which
quotes at most 120 characters.
*/}}
{{- $replicas := int .Values.replicas }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "highwater.metadata" (dict "root" . "name" "highwater-size") | nindent 2 }}
data:
  {{- range until $replicas }}
  lower-to-{{ . }}: To lower replicas from {{ $replicas }} to {{ . }}, drain the last nodes, run kubernetes-shrink check, and set update.drainedTo={{ . }}
  {{- end }}
{{- if ne (int .Values.update.drainedTo) $replicas }}
{{- $refusal := dict "configMapKeyRef" (dict "name" "highwater-size" "key" (printf "lower-to-%d" $replicas) "optional" true) }}
{{- $check := dict "name" "check" "args" (list "config" "check" "--set=security.mode=off")
  "env" (list (dict "name" "HIGHWATER_NODE_ID" "valueFrom" $refusal)) }}
{{- include "highwater.job" (dict "root" . "name" "highwater-drain-before-lowering-replicas" "hook" "pre-upgrade" "weight" -2
  "isOffline" true "commands" (list $check)) }}
{{- end }}
{{- end }}

{{- if and $cluster.leaving $cluster.drains }}
{{- $drain := list }}
{{- $remove := list }}
{{- range $pod, $id := $cluster.leaving }}
{{- /* A pod that could never be scheduled has not joined. */}}
{{- $drain = append $drain (dict "name" $pod "args" (list "node" "drain" $id "--if-exists" "--wait" "--timeout=2m")) }}
{{- /* Without --force, this refuses a node that runs or has a replica. */}}
{{- $remove = append $remove (dict "name" $pod "args" (list "node" "remove" $id "--if-exists" "--yes" "--timeout=2m")) }}
{{- end }}
{{- include "highwater.job" (dict "root" . "name" "highwater-drain" "hook" "pre-upgrade" "weight" -2 "commands" $drain) }}
{{- /* Clients need time to find their new coordinators while the old ones still answer. Older kubelets cannot sleep. */}}
{{- if semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version }}
{{- $pause := dict "name" "pause" "args" (list "--version") "lifecycle" (dict "postStart" (dict "sleep" (dict "seconds" 20))) }}
{{- include "highwater.job" (dict "root" . "name" "highwater-after-drain" "hook" "pre-upgrade" "weight" -1 "commands" (list $pause)) }}
{{- end }}
{{- /*
The cluster is not healthy until the nodes are removed, so a rolling update would wait for that, and a hook for the update. The
ordinary Job begins at once, also if Helm is interrupted. The hook repeats it, so that Helm ends only afterwards.
*/}}
{{- $job := dict "root" . "commands" $remove "retries" 1000 }}
{{- include "highwater.job" (merge (dict "name" (printf "highwater-remove-%d" .Release.Revision)) $job) }}
{{- include "highwater.job" (merge (dict "name" "highwater-await-removal" "hook" "post-upgrade" "weight" 1) $job) }}
{{- end }}
