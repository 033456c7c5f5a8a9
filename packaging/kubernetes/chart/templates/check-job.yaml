{{- /* Only the binary knows the values that a setting can have. This also shows that the image can be pulled. */}}
{{- include "highwater.inspect" . }}
{{- $variables := include "highwater.environment" . | fromYamlArray }}
{{- $seeds := include "highwater.seeds" (dict "root" . "namespace" .Release.Namespace) }}
{{- $variables = append $variables (dict "name" "HIGHWATER_CLUSTER_SEEDS" "value" $seeds) }}
{{- range deepCopy (.Values.extraEnv | default list) }}
{{- /* The same release may have yet to create what they refer to. */}}
{{- range pick (.valueFrom | default dict) "secretKeyRef" "configMapKeyRef" }}
{{- $_ := set . "optional" true }}
{{- end }}
{{- $variables = append $variables . }}
{{- end }}
{{- $variables = include "highwater.settingVariables" . | fromYamlArray | concat $variables }}
{{- /* What a setting takes from envFrom is unknown here. */}}
{{- if not (and .Values.extraEnvFrom (toJson .Values.settings | contains "$(")) }}
{{- $check := dict "name" "check" "args" (list "config" "check") "env" $variables }}
{{- include "highwater.job" (dict "root" . "name" "highwater-check-settings" "hook" "pre-install,pre-upgrade" "weight" -4
  "isOffline" true "commands" (list $check)) }}
{{- end }}
