# docs/KUBERNETES.md contains examples. Values marked as previews have not been tested against their real counterpart.

# Number of nodes, at most 200. Scaling up rebalances the replicas. Scaling down decommissions nodes and deletes their claims.
# Claims of nodes that you removed yourself are kept. A pod cannot join with such a claim, so delete it before you scale up.
replicaCount: 3

# Confirmations for one upgrade. Pass them with --set, and keep them out of your values file.
confirm:
  # Allows scaling down to this replicaCount.
  scaleDownTo: 0
  # Allows removing server settings, including those that objectStorage and oidc add.
  removeSettings: false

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

# Settings of the server, by their names in docs/SETTINGS.md. A change causes a rolling restart.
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
  # TLS, authentication and ACLs. Set it to false for an unsecured development cluster. It cannot change after the installation.
  enabled: true

# The administrator. The cluster reads the password only at its first start. To change it later, run
# `dlog user passwd admin` in a pod, and then update the secret or auth.password. Commands in pods cannot authenticate until the
# new secret reaches them, after about a minute.
auth:
  # It cannot change later, and must equal the name in existingSecret.
  username: admin
  # Without a password or a secret, the chart generates a password.
  password: ""
  # A secret with the keys username and password. A trailing line break counts as part of the password.
  existingSecret: ""

# Single sign-on with an OpenID Connect provider; see docs/SINGLE_SIGN_ON.md. Providers other than Keycloak are a preview.
# Configure console, tokens or both. Entries in config take precedence.
oidc:
  issuer: ""
  # The claims that contain the user name (default: sub) and the groups, and a prefix for each user name.
  userClaim: ""
  groupsClaim: ""
  userPrefix: sso-
  # Groups whose members are super users.
  adminGroups: []
  # A secret whose key ca.crt is the provider's CA certificate, if it uses a private CA.
  caSecret: ""
  # Sign-on for the console. It opens the console to all browsers that reach it.
  console:
    # The address at which browsers open the console. Route it to the service's http port with an ingress that uses HTTPS to the pods.
    url: ""
    clientId: ""
    # A secret with the key clientSecret.
    existingSecret: ""
    # Default: profile and email.
    scopes: []
    recheckSeconds: 300
  # Token authentication for Kafka clients, the gRPC and HTTP ports, and `dlog login`.
  tokens:
    # The provider's jwks_uri.
    jwksUrl: ""
    audiences: []

# The certificate of the nodes. By default the chart creates a CA that issues it.
tls:
  # More host names and addresses for the certificate.
  extraHosts: []
  # A secret with the keys tls.crt, tls.key and ca.crt. The certificate must allow server and client authentication. For a
  # release named dlog, it must include these names: *.dlog-headless.NAMESPACE.svc.cluster.local, the same name without "*.",
  # dlog.NAMESPACE.svc, every other host that clients use, localhost (for the console), and node.dlog.internal.
  existingSecret: ""
  certManager:
    # Preview. A cert-manager issuer, such as {name: my-ca, kind: ClusterIssuer}. It must fill in ca.crt, which is then in the
    # secret dlog-tls-issued. Changing the CA after the installation requires a CA rotation with existingSecret.
    issuerRef: {}

# One service for each node, for clients outside Kubernetes.
externalAccess:
  enabled: false
  # NodePort or LoadBalancer (preview).
  type: NodePort
  # The advertised host. {index} is the pod's ordinal, and {nodeIP} is the address of its machine. If machines are replaced often,
  # use one name that resolves to any of them. Load balancers need a name for each pod, such as dlog-{index}.example.com.
  host: "{nodeIP}"
  # Pod 0 gets this NodePort, pod 1 the next one, and so on. A LoadBalancer uses port 9094.
  firstNodePort: 31090
  # Annotations of the services; {index} works here too.
  annotations: {}
  loadBalancerSourceRanges: []
  # The controller of the load balancers, such as service.k8s.aws/nlb. Kubernetes cannot change it in an existing service.
  loadBalancerClass: ""

# Object storage for backups and tiered storage (preview). Amazon S3, Google Cloud Storage and Azure are previews.
objectStorage:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.
  url: ""
  # endpoint, region, account, encryption, kms_key and virtual_hosted, as in dlog.remote.options.
  options: {}
  # A secret whose key credentials is the credentials file. It can change without a restart.
  existingSecret: ""
  # Preview. Use the pod's cloud identity instead of keys:
  # - IRSA on EKS: annotate the service account with eks.amazonaws.com/role-arn.
  # - EKS Pod Identity: associate the role with the service account.
  # - AKS: annotate the service account with azure.workload.identity/client-id, set the pod label
  #   azure.workload.identity/use: "true", and set options.account.
  # - GKE: optionally annotate the service account with iam.gke.io/gcp-service-account. Credentials files of the type
  #   external_account are not supported.
  podIdentity: false

# Recover the cluster from objectStorage.url, if no pod has data.
recovery:
  enabled: false
  # The id of the lost cluster, if the bucket contains several.
  cluster: ""
  # The name of a backup. Default: the newest state.
  backup: ""
  # These three are flags of `dlog recover`.
  keepRecords: false
  oldClusterIsGone: false
  acceptDataLoss: false

rollout:
  # Restart the pods even if `dlog cluster safe-to-stop` fails. Clusters of one or two nodes are never checked. For a rollback,
  # use `helm rollback --no-hooks` instead, and only to a revision with the same replicaCount.
  force: false

# Make the zone of each pod's machine its rack. This adds a cluster role that may get nodes.
rackAwareness:
  enabled: false
  topologyKey: topology.kubernetes.io/zone

# Preview. serviceMonitor and prometheusRule require the Prometheus operator, and dashboards requires Grafana's sidecar.
# The ServiceMonitor authenticates as the user prometheus. Alerts and dashboards expect one dlog cluster per Prometheus.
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
  # Preview. Only the nodes may connect to their peer port.
  enabled: true
podDisruptionBudget:
  enabled: true

serviceAccount:
  create: true
  name: ""
  annotations: {}

# The pods of the jobs and of `helm test`. They have the security contexts, nodeSelector, nodeAffinity, tolerations and priority of the nodes.
# Disable sidecar injection for them, because a sidecar can keep a job from finishing.
hooks:
  # Default: requests of 10m and 32Mi, and limits of 250m and 256Mi.
  resources: {}
  podAnnotations: {}
  podLabels: {}

openShift:
  # Preview. Leave runAsUser, runAsGroup and fsGroup out of all pods, so that OpenShift assigns them.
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
