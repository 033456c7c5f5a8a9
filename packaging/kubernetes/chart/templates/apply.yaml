{{- /* Gives the value `apply` to `highwater apply`. The file is an annotation of the pod, so it needs no object of its own. */}}
{{- include "highwater.inspect" . }}
{{- $values := .Values.apply | default dict }}
{{- $lines := list }}
{{- $files := list (dict "downwardAPI" (dict "items" (list
  (dict "path" "apply.toml" "fieldRef" (dict "fieldPath" "metadata.annotations['highwater/apply']"))))) }}
{{- /* Helm's toToml would write 12 as 12.0. The values of JSON that occur here are also those of TOML. */}}
{{- range $kind := list "topic" "queue" "user" "acl" "quota" }}
{{- range $number, $entry := get $values (print $kind "s") | default list }}
{{- $lines = append $lines (printf "[[%s]]" $kind) }}
{{- range $key, $value := omit $entry "settings" "passwordSecret" }}
{{- $lines = append $lines (printf "%s = %s" $key (toJson $value)) }}
{{- end }}
{{- range $key, $value := include "highwater.settings" (list "settings." $entry.settings) | fromYaml }}
{{- $lines = append $lines (printf "%s = %s" $key (toJson $value)) }}
{{- end }}
{{- with $entry.passwordSecret }}
{{- $path := printf "user-%d" $number }}
{{- $files = append $files (dict "secret" (dict "name" .name "items" (list (dict "key" (.key | default "password") "path" $path)))) }}
{{- $lines = append $lines (printf "password.file = %q" $path) }}
{{- end }}
{{- end }}
{{- end }}

{{- if $lines }}
{{- $args := list "apply" "/files/apply.toml" "--timeout=2m" ($values.prune | default false | ternary "--prune" "") | compact }}
{{- $job := dict "root" . "files" $files "annotations" (dict "highwater/apply" (join "\n" $lines))
  "commands" (list (dict "name" "apply" "args" $args)) }}
{{- $wait := dict "name" "wait" "args" (list "cluster" "health" "--wait=healthy" (printf "--timeout=%ds" (int .Values.update.waitSeconds))) }}
{{- include "highwater.job" (merge (dict "name" "highwater-apply" "hook" "post-install,post-upgrade" "weight" 2 "steps" (list $wait)) $job) }}
{{- /* Where the cluster as it runs can take the file, an error in it stops the upgrade before any pod changes. */}}
{{- if and .cluster.set (not .cluster.unready) (not .Values.update.force) (le (int .Values.replicas) (int .cluster.set.spec.replicas)) }}
{{- /* The Job would wait for a missing Secret until Helm's time is up, and name no reason. */}}
{{- range $user := $values.users }}
{{- with .passwordSecret }}
{{- $key := .key | default "password" }}
{{- if not (hasKey ((lookup "v1" "Secret" $.Release.Namespace .name).data | default dict) $key) }}
{{- fail (printf "apply.users: the passwordSecret of %s needs a Secret %s with the key %s. Create it first" $user.name .name $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- include "highwater.job" (merge (dict "name" "highwater-apply-first" "hook" "pre-upgrade" "weight" -3) $job) }}
{{- end }}
{{- end }}
