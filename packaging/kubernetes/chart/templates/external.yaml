{{/* The beginning of a Service for clients outside. Takes the root, its name, and the name for which a * stands. */}}
{{- define "highwater.outside" -}}
{{- $external := (first .).Values.external }}
{{- $annotations := dict }}
{{- range $name, $value := $external.annotations }}
{{- $_ := set $annotations $name (replace "*" (last $) $value) }}
{{- end }}
{{- $labels := dict "app.kubernetes.io/name" "highwater-external" -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "highwater.metadata" (dict "root" (first .) "name" (index . 1) "labels" $labels "annotations" $annotations) | nindent 2 }}
spec:
  type: {{ $external.type }}
  externalTrafficPolicy: {{ $external.trafficPolicy }}
  {{- if and (eq $external.type "LoadBalancer") $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson $external.sourceRanges }}
  {{- end }}
{{- end }}

{{- $external := .Values.external }}
{{- if $external.type }}
{{- range $number := until (int .Values.replicas) }}
{{- $pod := printf "highwater-%d" $number }}
---
{{ include "highwater.outside" (list $ (print $pod "-external") $pod) }}
  # A broker serves clients while it catches up.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: highwater
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: kafka
      port: 9094
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.nodePorts.kafka $number }}
      {{- end }}
    {{- if $external.native }}
    - name: client
      port: 7171
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.nodePorts.native $number }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- if include "highwater.bootstrapHost" . }}
{{- $ports := dict "kafka" 9094 }}
{{- if $external.native }}
{{- $_ := set $ports "native" 7171 }}
{{- end }}
{{- range list "schemas" "http" }}
{{- if get $external.bootstrap . }}
{{- $problem := printf "external.bootstrap.%s needs a port in the setting %s.listen" . . }}
{{- $_ := include "highwater.port" (list $ .) | required $problem | set $ports . }}
{{- end }}
{{- end }}
---
{{ include "highwater.outside" (list . "highwater-bootstrap" "highwater-bootstrap") }}
  # Any broker will do here, so those that are not ready are left out.
  selector:
    app.kubernetes.io/name: highwater
  ports:
    {{- range $name, $port := $ports }}
    - name: {{ $name }}
      port: {{ $port }}
      {{- with and (eq $external.type "NodePort") (get ($external.bootstrap.nodePorts | default dict) $name) }}
      nodePort: {{ int . }}
      {{- end }}
    {{- end }}
{{- end }}
