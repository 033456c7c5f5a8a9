apiVersion: v1
kind: Service
metadata:
  {{- include "highwater.metadata" (dict "root" $ "name" "highwater" "labels" (dict "app.kubernetes.io/name" "highwater")) | nindent 2 }}
spec:
  # Clients connect to each broker by its own name, so there is no load balancer.
  clusterIP: None
  # Brokers become ready only after they have found each other, and serve clients while they catch up.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: highwater
  ports:
    - { name: client, port: 7171 }
    - { name: kafka, port: 9092 }
    - { name: broker, port: 7175 }
    - { name: admin, port: 7180 }
    - { name: schemas, port: 7190 }
    {{- with include "highwater.port" (list . "http") }}
    - { name: http, port: {{ . }} }
    {{- end }}
