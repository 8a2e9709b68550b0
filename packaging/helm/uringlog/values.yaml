# `standalone` is one broker. `cluster` is broker.replicas brokers under Apache Kafka's controllers.
mode: standalone

# By default the id follows from the namespace and the release's name. `kafka-storage.sh random-uuid` makes another.
clusterId: ""
clusterDomain: cluster.local
imagePullSecrets: []

# `helm upgrade` refuses these two cases in a cluster unless they are allowed here.
allow:
  # A pod is not ready, so restarting another one may stop writes.
  upgradeWhileDegraded: false
  # There are to be fewer brokers, whose replicas must have been moved.
  scaleDown: false

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It turns TLS on for clients, brokers and controllers.
  secretName: ""
  # Whether clients show a certificate: none, requested or required. The nodes of a cluster always do.
  clientAuth: none

# In a cluster, only the release's pods may connect to the ports for replication and controllers.
networkPolicy: true

broker:
  # The minimal image, which you build and push. The tag's default is the chart's appVersion.
  image: {repository: uringlog, tag: "", pullPolicy: IfNotPresent}
  # This counts only in a cluster.
  replicas: 3
  # Settings by their names in docs/configuration.md, such as `log.retention.hours: 24`.
  config: {}
  # Without a class name, the default StorageClass counts.
  storage: {size: 20Gi, className: ""}
  # The server fits its buffers to the memory limit.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 1Gi}
  # The default profile blocks io_uring; docs/troubleshooting.md says how to allow it.
  seccompProfile: {type: RuntimeDefault}
  podSecurityContext: {runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
  terminationGracePeriodSeconds: 120
  # A restarted pod must stay ready for this long before the next one restarts.
  minReadySeconds: 10
  # Without an affinity, the pods prefer different nodes.
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []
  priorityClassName: ""
  # An existing ServiceAccount, such as one whose web identity may use the bucket of tiered topics.
  serviceAccountName: ""
  podAnnotations: {}
  podLabels: {}
  env: []
  volumes: []
  volumeMounts: []

controller:
  # The image needs bash, BusyBox, java and /opt/kafka/libs. The brokers' init container uses it too.
  image: {repository: docker.io/apache/kafka, tag: "4.3.1", pullPolicy: IfNotPresent}
  replicas: 3
  # Apache Kafka's settings. The defaults for new topics, such as num.partitions, belong here.
  config: {}
  storage: {size: 5Gi, className: ""}
  # The heap takes up to half of the memory limit. JAVA_TOOL_OPTIONS in `env` adds options.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
  seccompProfile: {type: RuntimeDefault}
  podSecurityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000}
  terminationGracePeriodSeconds: 60
  minReadySeconds: 10
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  env: []
  volumes: []
  volumeMounts: []
