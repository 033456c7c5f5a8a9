# The objects have fixed names, so a namespace holds one cluster. docs/start/KUBERNETES.md has the commands.
#
# To take over an installation of kubernetes.yaml, add --take-ownership to `helm install`, and with Helm 4 --server-side=false.

# Number of brokers. With fewer than three, a restart interrupts the service.
#
# An upgrade with a lower number drains the last brokers, and removes their nodes. With `certificates: secret`, issue the nodes
# of further pods and apply the Secret before you raise it.
replicas: 3

# A pod's node id is its number plus one, and 1000 more each time that it returns after the cluster has shrunk. To give a pod
# another id, such as { highwater-2: 103 }, also delete its claim. With `certificates: secret`, the certificates decide.
nodeIds: {}

image:
  repository: highwater
  # Empty: the scratch image of the chart's version.
  tag: ""
  # Empty: the default of Kubernetes.
  pullPolicy: ""
  # Names of Secrets.
  pullSecrets: []

# Kubernetes does not let these change after the installation. To enlarge the volumes, edit the claims.
storage:
  size: 20Gi
  # Empty: the default class.
  className: ""

# The broker derives its own limits from that of the memory. The rest of the memory caches records.
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 2Gi

# Settings of the brokers (docs/reference/CONFIG.md), such as `retention.ms: 30d`. A value can use $(POD_NAME) and $(NAMESPACE).
settings: {}

# A minute longer than the setting shutdown.timeout: the broker hands over its partitions, and then flushes the logs.
terminationGracePeriodSeconds: 90

security:
  # The source of the certificates. It cannot change after the installation, because the brokers would refuse each other.
  #   auto          `secret` if that Secret exists, or if Helm cannot look, as with `helm template`. Otherwise the chart makes an
  #                 authority, certificates for ten years, and a password.
  #   secret        the Secret `highwater`, which kubernetes-secret makes from the files of `highwater security init`
  #   cert-manager  a Certificate for each broker
  #   none          an open cluster: no TLS, and everybody who reaches a pod is an administrator
  certificates: auto
  # Further names and addresses under which clients reach the brokers. A * stands for the name of the pod.
  extraNames: []
  certManager:
    # An issuer of your own, such as { kind: ClusterIssuer, name: brokers }. It must keep URI names, and allow server and client
    # authentication. Everybody who can use it can become a broker. Empty: the chart makes an authority that lasts ten years.
    issuerRef: {}
    # A Secret whose ca.crt has the authorities to trust; it lets you replace them. Empty: the Secret of the first broker.
    trustSecret: ""
    duration: 2160h
    privateKey:
      algorithm: ECDSA
    # A Secret whose `password` is that of the user admin. Empty: `highwater-admin`, which the chart makes with a random one.
    # With tools that use `helm template`, such as Argo CD, you make it yourself, and the pods wait for it.
    adminSecret: ""

# Two brokers on one machine fail together. Turn this off for a trial on a single node.
oneBrokerPerNode: true

zones:
  # The zones that brokers may run in. Empty: all.
  names: []
  # Whether a pod waits rather than make the zones uneven.
  strict: false
  # Whether a broker's `rack` is its zone. With more brokers than zones, only this spreads the replicas over the zones. It needs
  # a cluster that copies the label topology.kubernetes.io/zone from nodes to their pods.
  # With `follower.reads: "on"` in `settings`, consumers can then read in their own zone (docs/guides/RACKS.md).
  asRacks: false

nodeSelector:
  kubernetes.io/arch: amd64
tolerations: []
priorityClassName: ""
clusterDomain: cluster.local

# Of all objects and pods.
commonLabels: {}
commonAnnotations: {}
# Of the brokers' pods.
podLabels: {}
podAnnotations: {}

# The brokers need no rights in Kubernetes. An account can give them an identity in a cloud, for tiered storage.
serviceAccount:
  create: false
  # Empty: `highwater` with `create`, and otherwise the namespace's default.
  name: ""
  annotations: {}
  automountToken: false

# Each key replaces one of the chart's, which meet the Pod Security Standard `restricted` with user and group 7171. Any ids work.
# Where the platform assigns them, as OpenShift does, use { runAsUser: null, runAsGroup: null, fsGroup: null }. If you change
# runAsUser on existing volumes, change fsGroup too, so that Kubernetes opens the files to the new user. Helm 3 forgets a null
# with --reuse-values.
podSecurityContext: {}
# Likewise for the containers.
securityContext: {}

# The `env` and `envFrom` of the brokers, in Kubernetes' form. A value in `settings` can use $(NAME) of these variables.
extraEnv: []
extraEnvFrom: []
# For files that settings name, such as oidc.trust.file.
extraVolumes: []
extraVolumeMounts: []

# Entries as in the file of `highwater apply` (docs/reference/FORMATS.md). Each installation and upgrade applies them.
apply:
  # - { name: orders, partitions: 12, settings: { retention.ms: 3d } }
  topics: []
  queues: []
  # - { name: shop, passwordSecret: { name: shop, key: password } }
  users: []
  # - { principal: shop, allow: [read, write], topics: [orders] }
  acls: []
  quotas: []
  # Whether to remove undeclared entries of the kinds that have any here. An undeclared topic or queue is then an error: the
  # chart never deletes records.
  prune: false

# The pods of the chart's Jobs and of `helm test`. A service mesh must not give them a sidecar that never ends.
jobs:
  podLabels: {}
  podAnnotations: {}

# A Service for each broker, for clients outside of Kubernetes.
external:
  # LoadBalancer, NodePort, or empty for none.
  type: ""
  # The host that clients use, in which * stands for the name of the pod: "*.brokers.example.com". You provide the DNS records.
  # With NodePort it can also be one name or IPv4 address for all brokers. With `certificates: secret`, add each broker's host
  # to its --node of `highwater security init`.
  host: ""
  # Kafka's clients get outside or inside addresses, depending on where they connect. For Highwater's own clients a broker has
  # only one address. With true that is the outside one, so pods must be able to reach it too: those of your clients, and those
  # of the brokers, for the console and `kubectl exec`.
  native: false
  # With NodePort: the ports of the first broker, multiples of 10. The next broker has the next port, for up to ten brokers.
  nodePorts:
    kafka: 30900
    native: 30710
  # A * in a value stands for the name of the pod: { external-dns.alpha.kubernetes.io/hostname: "*.brokers.example.com" }.
  annotations: {}
  # With LoadBalancer: the networks that may connect. Empty: all.
  sourceRanges: []
  # Local keeps the addresses of clients, by which brokers limit connections and failed logins. With NodePort, a broker is then
  # reachable only at the node of its pod.
  trafficPolicy: Cluster
  # The Service highwater-bootstrap, which leads to any broker that is ready. It has the type, annotations and ranges above.
  bootstrap:
    enabled: true
    # Empty: `external.host`, with highwater-bootstrap for the *.
    host: ""
    # Whether it also leads to the schema registry, and to the listener for producers that use HTTP.
    schemas: false
    http: false
    # With NodePort: ports for kafka, native, schemas and http. Kubernetes chooses those that are missing.
    nodePorts: {}

# Both need the Prometheus operator, which may select them by their labels.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 15s
  # A Secret whose `token` may read the metrics; `helm get notes` has the commands. Empty with the setting admin.metrics.open.
  tokenSecret: highwater-metrics
# The rules of `highwater monitoring alerts`. They cover all clusters of a Prometheus, so enable them for only one.
prometheusRule:
  enabled: false
  labels: {}
  # The codes of rules to leave out.
  skip: []

update:
  # RollingUpdate  Kubernetes restarts the brokers one at a time, and stops at one that does not come back.
  # OnDelete       No pod restarts until you run kubernetes-update, which waits for as long as another broker is down.
  strategy: RollingUpdate
  # With RollingUpdate: how long a broker that is to stop goes on serving while the cluster is not healthy.
  holdSeconds: 120
  # Whether an upgrade may restart brokers although a pod is not ready. That can interrupt the service.
  force: false
  # Time limit of each Job. Helm's --timeout also applies.
  waitSeconds: 1800
  # The value of `replicas` for which `kubernetes-shrink check` has passed. The chart then neither drains nor removes a node.
  # Under Argo CD, a lower `replicas` is refused without it.
  drainedTo: 0
