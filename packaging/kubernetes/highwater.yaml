# A secured cluster of three brokers. docs/start/KUBERNETES.md has the commands; it needs the Secret `highwater` first.
# packaging/kubernetes/render makes this file from the Helm chart.

apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: highwater
  labels:
    app.kubernetes.io/name: highwater
spec:
  # A pod is ready only when its broker has caught up, so no eviction stops a broker that the others depend on.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: highwater
---
apiVersion: v1
kind: Service
metadata:
  name: highwater
  labels:
    app.kubernetes.io/name: highwater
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
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: highwater
  labels:
    app.kubernetes.io/name: highwater
spec:
  serviceName: highwater
  replicas: 3
  # The first start needs all seeds, and every later one a majority of the voters.
  podManagementPolicy: Parallel
  updateStrategy:
    # A change here restarts no pod: kubernetes-update does that, and only while the cluster can spare one.
    type: OnDelete
    # Lets `kubectl apply` remove this from a StatefulSet that has had rolling updates.
    rollingUpdate: null
  selector:
    matchLabels:
      app.kubernetes.io/name: highwater
  template:
    metadata:
      labels:
        app.kubernetes.io/name: highwater
    spec:
      # Longer than shutdown.timeout (30s): the broker hands over its partitions, and then flushes the logs.
      terminationGracePeriodSeconds: 90
      automountServiceAccountToken: false
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/arch: amd64
      securityContext:
        fsGroup: 7171
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 7171
        runAsNonRoot: true
        runAsUser: 7171
        seccompProfile:
          type: RuntimeDefault
      affinity:
        # Two brokers on one machine fail together. Remove this rule for a trial on a single node.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: highwater
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: highwater
      containers:
        - name: broker
          image: highwater:scratch
          command: [highwater, broker]
          # Any other setting can be added: `highwater config explain KEY` names its variable. The node id comes from the
          # certificate.
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # With more brokers than zones, replicas are spread over the zones only if each broker knows its own. This works
            # where the cluster copies the label of the node to its pods; elsewhere it takes one StatefulSet for each zone.
            # - name: HIGHWATER_RACK
            #   valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - { name: HIGHWATER_ADVERTISED_LISTEN, value: "$(POD_NAME).highwater.$(NAMESPACE).svc:7171" }
            - { name: HIGHWATER_KAFKA_ADVERTISED_LISTENERS, value: "$(POD_NAME).highwater.$(NAMESPACE).svc:9092" }
            - { name: HIGHWATER_SECURITY_MODE, value: "on" }
            - { name: HIGHWATER_BROKER_TLS_CERTIFICATE_FILE, value: "/etc/highwater/$(POD_NAME).pem" }
            - { name: HIGHWATER_BROKER_TLS_KEY_FILE, value: "/etc/highwater/$(POD_NAME).key" }
            - { name: HIGHWATER_BROKER_TLS_TRUST_FILE, value: /etc/highwater/nodes-ca.pem }
            - { name: HIGHWATER_TLS_TRUST_FILE, value: /etc/highwater/users-ca.pem }
            - { name: HIGHWATER_TLS_CRL_FILE, value: /etc/highwater/revoked.pem }
            - { name: HIGHWATER_SECURITY_FIRST_USER_PASSWORD_FILE, value: /etc/highwater/admin.password }
            # These make `kubectl exec highwater-0 -- highwater ...` the administrator.
            - { name: HIGHWATER_CLIENT_TLS_TRUST_FILE, value: /etc/highwater/nodes-ca.pem }
            - { name: HIGHWATER_CLIENT_USER, value: admin }
            - { name: HIGHWATER_CLIENT_PASSWORD_FILE, value: /etc/highwater/admin.password }
            # List every pod, or pods with empty volumes could form a second cluster while the others are down.
            - name: HIGHWATER_CLUSTER_SEEDS
              value: highwater-0.highwater.$(NAMESPACE).svc:7175,highwater-1.highwater.$(NAMESPACE).svc:7175,highwater-2.highwater.$(NAMESPACE).svc:7175
            # A folder of its own, because the root of a volume belongs to root and may have lost+found.
            - { name: HIGHWATER_DATA_DIR, value: /var/lib/highwater/data }
            - { name: HIGHWATER_ADMIN_HOSTS, value: "highwater.$(NAMESPACE).svc,highwater,highwater.$(NAMESPACE),highwater.$(NAMESPACE).svc.cluster.local,$(POD_NAME).highwater.$(NAMESPACE).svc.cluster.local" }
            - { name: HIGHWATER_SCHEMAS_LISTEN, value: "0.0.0.0:7190" }
          ports:
            - { name: client, containerPort: 7171 }
            - { name: kafka, containerPort: 9092 }
            - { name: broker, containerPort: 7175 }
            - { name: admin, containerPort: 7180 }
            - { name: console, containerPort: 7170 }
            - { name: schemas, containerPort: 7190 }
          # Never /readyz: a long recovery would be killed again and again, and so would healthy brokers without a quorum.
          livenessProbe:
            httpGet: { path: /healthz, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: "/readyz?in_sync=true", port: admin }
            periodSeconds: 2
            timeoutSeconds: 5
            # Readiness routes no traffic here, and the budget must learn of a failure at once.
            failureThreshold: 1
          # The broker derives its own limits from that of the memory. The rest of the memory caches records.
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - { name: data, mountPath: /var/lib/highwater }
            # Without subPath, so that renewed certificates reach running brokers.
            - { name: certificates, mountPath: /etc/highwater, readOnly: true }
      volumes:
        - name: certificates
          secret:
            secretName: highwater
            # 0440: other users must not read the keys.
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
