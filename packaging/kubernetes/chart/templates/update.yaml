{{- if .Values.update.image }}
{{- /* All are hooks, so that they exist before the first upgrade that uses them, and the rights end with it. */}}
{{- $metadata := dict "name" "highwater-update" "annotations" (dict
  "helm.sh/hook" "pre-upgrade,pre-rollback,post-upgrade,post-rollback"
  "helm.sh/hook-weight" "-1"
  "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded") }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "highwater-%d" .) }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $metadata | nindent 2 }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [highwater], verbs: [get] }
  - { apiGroups: [policy], resources: [poddisruptionbudgets], resourceNames: [highwater], verbs: [get] }
  - { apiGroups: [""], resources: [pods], verbs: [get, list] }
  - { apiGroups: [""], resources: [pods/exec], resourceNames: {{ toJson $pods }}, verbs: [get, create] }
  - { apiGroups: [""], resources: [pods/eviction], resourceNames: {{ toJson $pods }}, verbs: [create] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: highwater-update }
subjects:
  - { kind: ServiceAccount, name: highwater-update, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: v1
kind: ConfigMap
metadata: {{- toYaml $metadata | nindent 2 }}
data:
  shrink: {{ .Files.Get "files/shrink" | toJson }}
  update: {{ .Files.Get "files/update" | toJson }}
{{- $target := printf "%s %d" .Release.Namespace (int .Values.replicas) }}
{{- $wait := int .Values.update.waitSeconds }}
{{- $before := printf "bash shrink check %s" $target }}
{{- /* The update may repair a cluster that does not answer, and fails by itself while a stopped node is not removed. */}}
{{- $after := printf "bash shrink remove %s %d; bash update %s %d" $target $wait .Release.Namespace $wait }}
{{- range $phase, $script := dict "pre" $before "post" $after }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: highwater-{{ $phase }}-update
  annotations:
    helm.sh/hook: {{ $phase }}-upgrade,{{ $phase }}-rollback
    # A failed Job stays, because its log has the reason.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # The scripts can start again after an eviction of their own pod.
  podFailurePolicy:
    rules:
      - { action: Ignore, onPodConditions: [{ type: DisruptionTarget, status: "True" }] }
  template:
    metadata:
      labels:
        # With the label of the brokers, the disruption budget would count this pod.
        app.kubernetes.io/name: highwater-update
    spec:
      restartPolicy: Never
      serviceAccountName: highwater-update
      {{- include "highwater.placement" $ | trim | nindent 6 }}
      securityContext:
        {{- include "highwater.podSecurity" $ | nindent 8 }}
      containers:
        - name: update
          image: {{ quote $.Values.update.image }}
          workingDir: /scripts
          command: [bash, -c, {{ quote $script }}]
          env:
            - { name: HOME, value: /tmp }
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: { cpu: 50m, memory: 128Mi }
            limits: { memory: 256Mi }
          securityContext:
            {{- include "highwater.containerSecurity" $ | nindent 12 }}
          volumeMounts:
            - { name: scripts, mountPath: /scripts }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: scripts, configMap: { name: highwater-update } }
        - { name: tmp, emptyDir: {} }
{{- end }}
{{- end }}
