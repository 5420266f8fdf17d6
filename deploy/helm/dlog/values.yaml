# docs/KUBERNETES.md has examples.

# Number of nodes, at most 200. A change adds nodes and spreads the replicas, or moves the replicas away and removes nodes.
replicaCount: 3

image:
  # No image is published: build one, and push it to your registry.
  repository: distributedlog
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local

# Settings of the server, by their names in docs/SETTINGS.md. A change restarts the pods, one after the other.
# Put "off" in quotes: YAML reads it as false.
config: {}
#  num.partitions: 6
#  log.retention.ms: 3d

persistence:
  # These two values change only with a new StatefulSet: see "Larger volumes" in docs/KUBERNETES.md.
  size: 20Gi
  storageClass: ""

# The server sizes its threads and buffers by these limits.
resources:
  requests:
    cpu: 250m
    memory: 1Gi
  limits:
    memory: 2Gi

security:
  # TLS, logins and ACLs. false gives an open cluster for development. Choose it at the installation.
  enabled: true

# The administrator. The cluster takes the password once, at its first start.
auth:
  # It cannot change later, and must equal the name in existingSecret.
  username: admin
  # Without a password or a secret, the chart generates a password.
  password: ""
  # A secret with the keys username and password.
  existingSecret: ""

# Logins with an OpenID Connect provider.
oidc:
  issuer: ""
  # The claims with the user (default: sub) and with its groups, and a text before each user's name.
  userClaim: ""
  groupsClaim: ""
  userPrefix: sso-
  # Groups whose members have all rights.
  adminGroups: []
  # A secret whose key ca.crt is the authority of the provider, if that is no public one.
  caSecret: ""
  # Sign-on for the console. It opens the console to all browsers that reach it.
  console:
    # The address at which browsers open the console.
    url: ""
    clientId: ""
    # A secret with the key clientSecret.
    existingSecret: ""
    # Default: profile and email.
    scopes: []
    recheckSeconds: 300
  # Tokens of Kafka clients, of the other ports, and of `dlog login`.
  tokens:
    # The provider's jwks_uri.
    jwksUrl: ""
    audiences: []

# The certificate of the nodes. By default the chart creates an authority that issues it.
tls:
  # More host names and addresses for the certificate.
  extraHosts: []
  # A secret with the keys tls.crt, tls.key and ca.crt.
  existingSecret: ""
  certManager:
    # An issuer of cert-manager, such as {name: my-authority, kind: ClusterIssuer}.
    issuerRef: {}

# One service for each node, for clients outside Kubernetes.
externalAccess:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The host that clients are told. {index} is the number of the pod, and {nodeIP} the address of its machine.
  host: "{nodeIP}"
  # Pod 0 gets this NodePort, pod 1 the next one, and so on. A LoadBalancer has the port 9094.
  firstNodePort: 31090
  # Annotations of the services; {index} works here too.
  annotations: {}
  loadBalancerSourceRanges: []
  # The controller of the load balancers, such as service.k8s.aws/nlb. Kubernetes cannot change it in an existing service.
  loadBalancerClass: ""

# Copies and backups in object storage.
objectStorage:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.
  url: ""
  # endpoint, region, account, encryption, kms_key and virtual_hosted, as in dlog.remote.options.
  options: {}
  # A secret whose key credentials is the file with the keys.
  existingSecret: ""
  # Use the identity of the pod in its cloud in place of keys.
  podIdentity: false

# Recover the cluster from objectStorage.url, if no pod has data.
recovery:
  enabled: false
  # The id of the lost cluster, if the store has several.
  cluster: ""
  # The name of a backup. Default: the newest state.
  backup: ""
  # These three are flags of `dlog recover`.
  keepRecords: false
  oldClusterIsGone: false
  acceptDataLoss: false

rollout:
  # Restart the pods even if `dlog cluster safe-to-stop` objects.
  force: false

# Make the zone of each pod's machine its rack. This adds a cluster role that may get nodes.
rackAwareness:
  enabled: false
  topologyKey: topology.kubernetes.io/zone

# The first two need the Prometheus operator, and the last one Grafana's sidecar.
metrics:
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
  dashboards:
    enabled: false
    labels:
      grafana_dashboard: "1"

networkPolicy:
  # Only the nodes may connect to their peer port.
  enabled: true
podDisruptionBudget:
  enabled: true

serviceAccount:
  create: true
  name: ""
  annotations: {}

# The pods of the jobs and of `helm test`. They have the security contexts, nodeSelector, nodeAffinity, tolerations and priority of the nodes.
hooks:
  # Default: requests of 10m and 32Mi, and limits of 250m and 256Mi.
  resources: {}
  podAnnotations: {}
  podLabels: {}

openShift:
  # Leave runAsUser, runAsGroup and fsGroup out of all pods, so that OpenShift assigns them.
  enabled: false

# These two values apply only to the pods of the nodes.
podAnnotations: {}
podLabels: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

nodeSelector: {}
tolerations: []
priorityClassName: ""
# Default: the pods prefer different machines.
affinity: {}
# Default: the pods prefer different zones.
topologySpreadConstraints: []

extraEnv: []
extraVolumes: []
extraVolumeMounts: []
