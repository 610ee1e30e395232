# One release is one region. node/docs/operate/kubernetes.md describes the installation.

# Required: the region file without [listen], [store], [cluster] and the key store. Use `--set-file rules=rules.toml`.
rules: ""
# Public files that a revision carries, such as a `ca_file`, by file name: `--set-file 'files.provider-ca\.pem=ca.pem'`.
files: {}
# The folder that `[teams]` of the rules names, by file name: `--set-file 'teams.payments\.toml=teams/payments.toml'`.
teams: {}

# 1 or 3. A region grows by this value alone. To shrink it, follow "Shrink a region" in the page.
replicas: 3
shrinkGuard:
  # Required with `replicas: 1`, and refused with 3. It states that the region is new, or has only one node.
  singlePod: false
  # Makes the API server refuse fewer pods, whichever tool asks. Installing it needs rights for the whole cluster.
  admissionPolicy: false

# For the `condition` of a parent chart. This chart does not read it.
enabled: true
# The name of the objects; the default is that of the release. Never change it: the volumes are found by it.
fullnameOverride: ""

image:
  repository: "" # required
  tag: "" # the default is the version of the chart; TAG@sha256:DIGEST pins an image
  pullPolicy: ""
# As in a Pod. Those of `global.imagePullSecrets` are added.
imagePullSecrets: []

# This Secret is mounted at /run/secrets/exequatur. It has `db-password`, and `pin` for PKCS#11. No rule can name them.
secret: exequatur
# The sources of a projected volume with the files that the rules name, such as `secret_file` and `jwks_file`.
# A deployer can have each of them sent to any server.
rulesSecrets:
  - secret: { name: exequatur-rules, optional: true }
# This Secret of the type kubernetes.io/tls has the certificate for the host of `region.issuer`.
tlsSecret: exequatur-tls
# Opens port 8446 for clients that authenticate with a certificate.
mtls: false

database:
  url: "" # required: postgres://USER@HOST/DATABASE, without a password
  ca: "" # PEM; needed unless a public CA has signed the server's certificate

# Set one of `transit`, `pkcs11` and `awsKms`.
transit: {}
#  addresses: [https://vault.example:8200]
#  mount: exequatur-eu-central
#  role: exequatur-eu-central   # of the Kubernetes auth method, with the audience `vault`
#  authMount: kubernetes        # optional
#  namespace: identity          # optional
#  ca: PEM                      # optional
pkcs11: {}
#  module: /opt/vendor/libpkcs11.so
#  slot: eu-central
#  sessions: 4                  # optional; `exequatur keys doctor` advises both
#  sessionCopies: true          # optional
awsKms: {}
#  region: eu-central-1
#  aliasPrefix: exequatur/eu-central
#  credentials: default-chain   # IRSA or Pod Identity; `secret` reads the key `aws-credentials` of the Secret
#  endpoint: https://kms.example  # optional
#  ca: PEM                      # optional

# The identity of the pods at Vault and AWS.
serviceAccount:
  create: true
  name: "" # the default is the name of the other objects
  annotations: {}

# The Service for clients, on port 443.
service:
  type: ClusterIP
  labels: {}
  annotations: {}

# HAProxy in front of the nodes. A region needs it to fail over to a stand-in.
balancer:
  # The output of `exequatur config export haproxy`, which turns it on. Use `--set-file balancer.config=haproxy.cfg`.
  config: ""
  # Public files that it names in /etc/haproxy, by file name: `--set-file 'balancer.files.ca\.pem=ca.pem'`.
  files: {}
  image: "" # required: HAProxy 2.6 or later, with its tag
  replicas: 2
  # The Service NAME-balancer, on port 443. Route the issuer's host to it.
  service:
    type: ClusterIP
    annotations: {}
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { cpu: 500m, memory: 256Mi }

# Opens port 8444 (`listen.admin`) for operators with a certificate.
admin:
  enabled: false
  # This Secret of the type kubernetes.io/tls has a certificate for each name by which operators reach a pod.
  tlsSecret: exequatur-admin-tls
  clientCa: "" # required: PEM of the CA that signs the certificates of operators
  # With a type, each pod gets a Service POD-admin for that port. Annotations may contain $(POD_NAME).
  service:
    type: ""
    annotations: {}
  # NetworkPolicy peers that may connect. `kubectl port-forward` needs none.
  from: []

peer:
  # The address at which the pods of this region and other regions reach a pod. It contains $(POD_IP) or $(POD_NAME).
  address: $(POD_IP):8445
  # With a type, each pod gets a Service of its own name for that port. Annotations may contain $(POD_NAME).
  service:
    type: ""
    annotations: {}
  # NetworkPolicy peers that may connect besides the region's pods.
  from: []

# The invite of another region, in base64. Set it at the installation, or for a recovery without the key store.
invite: ""

monitoring:
  # NetworkPolicy peers that may read metrics.
  from:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: monitoring }
  # These two need the Prometheus Operator. The alerts cover all regions of a Prometheus: enable them in one release.
  serviceMonitor: false
  alerts: false
  # The labels by which Prometheus selects both.
  labels: {}

# Sets the variables OTEL_*, if there is an endpoint. `extraEnv` adds others, and replaces these.
tracing:
  endpoint: "" # of an OTLP collector, such as http://collector.monitoring:4318
  protocol: http/protobuf # or grpc
  sampler: "" # with `samplerArg`, the default is parentbased_traceidratio
  samplerArg: "" # the share of requests, from 0 to 1
  ca: "" # PEM

networkPolicy:
  enabled: true
  # Further rules, as in a NetworkPolicy.
  extraIngress: []

# For each container. See "Sizing" in node/docs/operate/machines.md, and add twice the size of the ledger to the memory.
# The request holds a full cache of tokens with the default of `limits.cache_mib`. The limit leaves room for the load.
resources:
  requests: { cpu: 100m, memory: 448Mi }
  limits: { cpu: "2", memory: 1Gi }

# The volume with a pod's copy of the ledger. Kubernetes refuses later changes.
storage:
  size: 10Gi
  className: ""

# For all objects and pods, but not for the claims that the StatefulSet makes.
commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}

# Any user and group will do, but the files of a volume keep those of its first pod.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  # The node reads its Secrets as a member of this group.
  fsGroup: 65532
  # Otherwise the group gets access to every file of the volume, and the node refuses its key.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
# For each container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
# Leaves `runAsUser`, `runAsGroup` and `fsGroup` out of both, so that the platform assigns them.
openshift: false

priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# One without a `labelSelector` selects the region's nodes. With these two, pods share a machine only if there are fewer
# eligible machines than pods.
topologySpreadConstraints:
  - { topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, maxSkew: 1, nodeTaintsPolicy: Honor }
  - { topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway, maxSkew: 1, nodeTaintsPolicy: Honor }

# As in a Pod, for example for a PKCS#11 library.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

repair:
  # Ordinals of pods. If there is one, ALL nodes of the region stop, and an idle pod mounts the volume of each ordinal.
  pods: []
  # Those of these ordinals whose claim does not exist. The chart makes it, and leaves it after the repair.
  newVolumes: []
