apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "highwater.metadata" (dict "root" $ "name" "highwater" "labels" (dict "app.kubernetes.io/name" "highwater")) | nindent 2 }}
spec:
  # A pod is ready only when its broker has caught up, so no eviction stops a broker that the others depend on.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: highwater
