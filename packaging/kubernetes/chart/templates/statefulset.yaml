{{- include "highwater.inspect" . }}
{{- $pod := include "highwater.pod" . }}
{{- $annotations := .cluster.isVisible | ternary (dict "highwater/pod-digest" (sha256sum $pod)) dict -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "highwater.metadata" (dict "root" $ "name" "highwater" "labels" (dict "app.kubernetes.io/name" "highwater") "annotations" $annotations) | nindent 2 }}
spec:
  serviceName: highwater
  replicas: {{ int .Values.replicas }}
  # The first start needs all seeds, and every later one a majority of the voters.
  podManagementPolicy: Parallel
  updateStrategy:
    {{- if .cluster.isRolling }}
    type: RollingUpdate
    {{- else }}
    # A change here restarts no pod: kubernetes-update does that, and only while the cluster can spare one.
    type: OnDelete
    # Lets `kubectl apply` remove this from a StatefulSet that has had rolling updates.
    rollingUpdate: null
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: highwater
  template:
    {{- $pod | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
