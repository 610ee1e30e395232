# One release is one region. node/docs/kubernetes.md describes the installation.

# Required: the region file without [listen], [store], [cluster] and the key store. Use `--set-file rules=rules.toml`.
# In a new region, give them a table `[keys]` with `separate_sets = true`. The chart does not add it, because
# services with libraries of 0.2 would fail after an upgrade.
rules: ""
# Public files that the rules name, by file name: `--set-file 'files.provider-ca\.pem=ca.pem'`.
files: {}

# 1 or 3. A region can grow, but it cannot shrink.
replicas: 3

image:
  repository: "" # required
  tag: "" # the default is the version of the chart; TAG@sha256:DIGEST pins an image
  pullSecrets: [] # names of Secrets

# This Secret is mounted at /run/secrets/exequatur. It has `db-password`, `pin` for PKCS#11, and what the rules name.
secret: exequatur
# This Secret of the type kubernetes.io/tls has the certificate for the host of `region.issuer`.
tlsSecret: exequatur-tls
# Opens port 8446 for clients that authenticate with a certificate.
mtls: false

database:
  url: "" # required: postgres://USER@HOST/DATABASE, without a password
  ca: "" # PEM; needed unless a public CA has signed the server's certificate

# Set either `transit` or `pkcs11`.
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

# The Service for clients, on port 443.
service:
  type: ClusterIP
  annotations: {}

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

# For each container. See "Sizing" in node/docs/production.md, and add twice the size of the ledger to the memory.
resources:
  requests: { cpu: 100m, memory: 128Mi }
  limits: { cpu: "2", memory: 512Mi }

# The volume with a pod's copy of the ledger. Kubernetes refuses later changes.
storage:
  size: 10Gi
  className: ""

nodeSelector: {}
tolerations: []
# As in a Pod, for example for a PKCS#11 library.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

repair:
  # Ordinals of pods. If there is one, ALL nodes of the region stop, and an idle pod mounts the volume of each ordinal.
  # A volume that is missing is made.
  pods: []
