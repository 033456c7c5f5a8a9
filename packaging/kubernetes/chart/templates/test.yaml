{{- /* `helm test` writes a record to a topic of its own, and reads it. */}}
{{- include "highwater.inspect" . }}
{{- $topic := "highwater-test" }}
{{- $field := dict "fieldPath" "metadata.uid" }}
{{- $key := list (dict "name" "KEY" "valueFrom" (dict "fieldRef" $field)) }}
{{- $record := dict "downwardAPI" (dict "items" (list (dict "path" "record" "fieldRef" $field))) }}
{{- $steps := list
  (dict "name" "create" "args" (list "topic" "create" $topic "--if-not-exists" "--partitions=1"))
  (dict "name" "write" "args" (list "produce" $topic "/files/record" "--key=$(KEY)") "env" $key)
  (dict "name" "read" "args" (list "consume" $topic "--where=key = $(KEY)" "--number=1") "env" $key) }}
{{- if ne (get (include "highwater.allSettings" . | fromYaml) "delete.topic.enable") "off" }}
{{- $steps = append $steps (dict "name" "delete" "args" (list "topic" "delete" $topic "--yes")) }}
{{- end }}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
apiVersion: v1
kind: Pod
metadata:
  name: highwater-test
  {{- include "highwater.podMetadata" (dict "root" . "name" "highwater-job" "values" (.Values.jobs | default dict) "annotations" $hook) | nindent 2 }}
spec:
  activeDeadlineSeconds: 240
  {{- include "highwater.jobPod" (dict "root" . "steps" (initial $steps) "commands" (list (last $steps)) "files" (list $record)) | nindent 2 }}
