{{/*
The pods that run our own binary for Helm. The image has no shell, so each command is a container.

Takes the root, and these:
  name      of the Job or pod
  steps     containers that run one after the other, first
  commands  containers that run side by side. Helm shows only their logs after a failure.
  files     sources of a projected volume at /files
  isOffline true if the pod needs no cluster, whose Secrets may not exist yet

A container is a dict with `name` and `args`, and optionally `env` and `lifecycle`.
*/}}
{{- define "highwater.jobPod" -}}
{{- $root := .root }}
{{- $files := .files | default list }}
{{- $login := list }}
{{- if not .isOffline }}
{{- $brokers := list }}
{{- range until (int (min 3 $root.Values.replicas)) }}
{{- $brokers = append $brokers (printf "highwater-%d.highwater.%s.svc:7171" . $root.Release.Namespace) }}
{{- end }}
{{- $login = list (dict "name" "HIGHWATER_BOOTSTRAP" "value" (join "," $brokers)) }}
{{- if ne $root.cluster.source "none" }}
{{- $login = append $login (dict "name" "HIGHWATER_CLIENT_USER" "value" "admin") }}
{{- range $file, $variable := dict "trust" "TLS_TRUST" "password" "PASSWORD" }}
{{- $secret := include (print "highwater." $file) $root | fromYaml }}
{{- $files = append $files (dict "secret" (dict "name" $secret.name "items" (list (dict "key" $secret.key "path" $file)))) }}
{{- $login = append $login (dict "name" (printf "HIGHWATER_CLIENT_%s_FILE" $variable) "value" (print "/files/" $file)) }}
{{- end }}
{{- end }}
{{- end -}}
restartPolicy: {{ .restartPolicy | default "Never" }}
automountServiceAccountToken: false
enableServiceLinks: false
{{- /* The chart's own account does not exist before the installation. */}}
{{- with and (not ($root.Values.serviceAccount).create) (include "highwater.serviceAccount" $root) }}
serviceAccountName: {{ quote . }}
{{- end }}
{{ include "highwater.placement" $root | trim }}
securityContext:
  {{- include "highwater.podSecurity" $root | nindent 2 }}
{{- range $field, $containers := dict "initContainers" .steps "containers" .commands }}
{{- if $containers }}
{{ $field }}:
  {{- range $containers }}
  - name: {{ .name }}
    image: {{ include "highwater.image" $root }}
    {{- with $root.Values.image.pullPolicy }}
    imagePullPolicy: {{ . }}
    {{- end }}
    command: [highwater]
    args: {{ toStrings .args | toJson }}
    # Only the image's own user may enter its working directory, or read its client.toml.
    workingDir: /
    env: {{ concat (list (dict "name" "XDG_CONFIG_HOME" "value" "/nowhere")) $login (.env | default list) | toJson }}
    {{- with .lifecycle }}
    lifecycle: {{ toJson . }}
    {{- end }}
    terminationMessagePolicy: FallbackToLogsOnError
    resources:
      requests: { cpu: 10m, memory: 32Mi }
      limits: { memory: 256Mi }
    securityContext:
      {{- include "highwater.containerSecurity" $root | nindent 6 }}
    {{- if $files }}
    volumeMounts: [{ name: files, mountPath: /files, readOnly: true }]
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
{{- with $files }}
volumes:
  - { name: files, projected: { defaultMode: 288, sources: {{ toJson . }} } }
{{- end }}
{{- end }}

{{/*
A Job of such a pod. Also takes:
  hook         when Helm runs it; without one it is an ordinary object
  weight       its place among the hooks
  annotations  of its pod
  retries      how often a failed container starts again
*/}}
{{- define "highwater.job" }}
{{- $annotations := dict }}
{{- with .hook }}
{{- /* A failed Job stays, because its log has the reason. */}}
{{- $annotations = dict "helm.sh/hook" . "helm.sh/hook-weight" (toString ($.weight | default 0))
  "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" "helm.sh/hook-output-log-policy" "hook-failed" }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "highwater.metadata" (dict "root" .root "name" .name "annotations" $annotations) | nindent 2 }}
spec:
  activeDeadlineSeconds: {{ int .root.Values.update.waitSeconds }}
  backoffLimit: {{ .retries | default 0 }}
  template:
    metadata:
      {{- /* With the label of the brokers, the disruption budget would count this pod. */}}
      {{- $pod := dict "root" .root "name" "highwater-job" "values" (.root.Values.jobs | default dict) "annotations" .annotations }}
      {{- include "highwater.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "highwater.jobPod" (set . "restartPolicy" (empty .retries | ternary "Never" "OnFailure")) | nindent 6 }}
{{- end }}
