{{- include "highwater.inspect" . }}
{{- with .Values.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- $labels := merge (dict) .labels (dict "app.kubernetes.io/name" "highwater") }}
  {{- include "highwater.metadata" (dict "root" $ "name" "highwater" "labels" $labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: highwater
  endpoints:
    - port: admin
      path: /metrics
      interval: {{ .interval }}
      relabelings:
        # Rules and dashboards tell clusters apart by the job.
        - { action: replace, targetLabel: job, replacement: {{ $.Release.Namespace }}/highwater }
        # The address of a pod changes with every restart.
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
      {{- if ne $.Values.security.certificates "none" }}
      scheme: https
      tlsConfig:
        serverName: highwater.{{ $.Release.Namespace }}.svc
        ca:
          secret: {{ include "highwater.trust" $ }}
      {{- with .tokenSecret }}
      authorization:
        credentials: { name: {{ quote . }}, key: token }
      {{- end }}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.prometheusRule }}
{{- if .enabled }}
{{- $groups := ($.Files.Get "files/alerts.yml" | fromYaml).groups }}
{{- $skip := .skip }}
{{- $unknown := .skip }}
{{- range $groups }}
{{- $kept := list }}
{{- range .rules }}
{{- $unknown = without $unknown .labels.code }}
{{- if not (has .labels.code $skip) }}
{{- $kept = append $kept . }}
{{- end }}
{{- end }}
{{- $_ := set . "rules" $kept }}
{{- end }}
{{- with $unknown }}
{{- fail (printf "prometheusRule.skip: no rule has the code %s; `highwater monitoring alerts` prints the rules" (first .)) }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- $labels := merge (dict) .labels (dict "app.kubernetes.io/name" "highwater") }}
  {{- include "highwater.metadata" (dict "root" $ "name" "highwater" "labels" $labels) | nindent 2 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- end }}
