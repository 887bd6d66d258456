# docs/tasks/helm.md describes the procedures. values.schema.json rejects unknown names.

# A parent chart shares these values with its subcharts.
global:
  # Replaces the registry in image.repository, or precedes a repository that names none.
  imageRegistry: ""
  imagePullSecrets: []

image:
  # Required: the repository to which you pushed Quorate's non-root image, without a tag.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  # A digest such as sha256:... takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # The names of secrets.
  pullSecrets: []

# The number of voting members, from 1 to 9. Lowering it removes members, and needs skipCheck.shrink.
replicaCount: 3

# Members that serve clients behind the service FULLNAME-replica, but do not vote; see
# docs/tasks/replicas.md.
readReplicas:
  # From 0 to 9. A change from or to 0 restarts the voters, one at a time.
  count: 0
  # If set, these replace the values of the same names.
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# These values and the namespace determine the members' peer URLs. Do not change them later.
nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local

auth:
  # The secret with the password of the user root. If it is set, the members turn authentication on
  # before they serve clients. It needs tls.peer.
  existingSecret: ""
  existingSecretPasswordKey: password
  token:
    # "simple", or "jwt" for signed tokens with a fixed lifetime.
    type: simple
    privateKey:
      # The secret with the key for "jwt", which you must create. The default is FULLNAME-jwt-token.
      existingSecret: ""
      filename: jwt-token.pem
    signMethod: RS256
    ttl: 10m

# Each certificate must be valid for server and client authentication, and for the pods' names.
tls:
  client:
    enabled: false
    # The default is FULLNAME-client-tls.
    existingSecret: ""
    certFilename: tls.crt
    keyFilename: tls.key
    caFilename: ca.crt
    # Whether clients must present a certificate that the CA has signed.
    requireCertificate: true
  peer:
    # This value is part of the members' peer URLs. Do not change it later.
    enabled: false
    # The default is FULLNAME-peer-tls.
    existingSecret: ""
    certFilename: tls.crt
    keyFilename: tls.key
    caFilename: ca.crt
    # Use self-signed certificates instead of a secret. They encrypt, but do not authenticate.
    selfSigned: false
    # Whoever reaches the peer port controls the cluster, so a password or client certificates need
    # peer certificates too. Set this instead if only the members can reach that port, for example
    # because of a NetworkPolicy.
    protectedOtherwise: false
  certManager:
    # With an issuer, such as {name: my-ca, kind: Issuer}, cert-manager creates the default secrets.
    issuerRef: {}
    # Further names in the certificate of the client port.
    extraDnsNames: []

persistence:
  # Without volumes, the data is lost when a majority of the pods is deleted. With one
  # member, that is every upgrade that changes the pod. Two members without volumes are rejected.
  enabled: true
  size: 8Gi
  # The default is the cluster's default class; "-" selects no class.
  storageClass: ""
  accessModes:
    - ReadWriteOnce
  annotations: {}
  labels: {}
  selector: {}

# Continuous backup; see docs/tasks/continuous-backup.md. An empty value leaves the flag's default.
backup:
  # A URL such as s3://BUCKET/PREFIX?region=eu-central-1. Setting it turns the backup on.
  to: ""
  # Durations in ms, s, m, h or d. The defaults are 1s, 24h and 7d; a retention of 0 keeps everything.
  interval: ""
  baseInterval: ""
  retention: ""
  # Public keys (age1...).
  encryptTo: []
  # The time between two trial restores, which need twice the database's size on a member's volume.
  verifyInterval: ""
  # A secret whose keys become variables of the members, such as AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""
  # For web identity: with annotations, the chart creates a service account for the members.
  serviceAccountAnnotations: {}
  # The secret with the secret key. Only verifying and restoring an encrypted backup need it.
  identitySecret: ""
  identitySecretKey: identity

# Replaces the cluster's data; see docs/tasks/recovery.md. The credentials and the secret key are
# those under `backup`.
restore:
  # The URL of a continuous backup or of a snapshot, or a path in every pod. Clear it afterwards.
  from: ""
  # A new name for each restore, such as 2026-12-18. It selects the data directory, so keep it.
  id: ""
  # For a continuous backup: a time such as 2026-12-18T14:03:00Z or a revision, and the timeline.
  at: ""
  revision: ""
  timeline: ""
  # How far the revision is raised. By default, it follows the clock.
  bumpRevision: ""

service:
  type: ClusterIP
  port: 2379
  annotations: {}
  externalIPs: []
  # These values need the type LoadBalancer. Without source ranges, it admits every address.
  loadBalancerSourceRanges: []
  loadBalancerIP: ""
  loadBalancerClass: ""
  # An address outside the Kubernetes cluster needs a password or client certificates. Set this
  # instead if only trusted clients can reach that address.
  protectedOtherwise: false

# Further flags, such as --auto-compaction-retention=1h, and variables of the members.
extraArgs: []
extraEnvVars: []
extraVolumes: []
extraVolumeMounts: []

resources:
  requests:
    cpu: 100m
    memory: 256Mi

podLabels: {}
podAnnotations: {}
priorityClassName: ""
serviceAccountName: ""
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
# "soft" prefers a separate node for each member, "hard" requires one, and "" does neither.
podAntiAffinityPreset: soft
# If set, this replaces podAntiAffinityPreset.
affinity: {}

# Leaves runAsUser, runAsGroup and fsGroup out of podSecurityContext, because OpenShift assigns them.
openshift: false
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop:
      - ALL

# How long a restarted member must be ready before a rolling upgrade stops the next one.
minReadySeconds: 10
terminationGracePeriodSeconds: 30

# A start can take long, and a restart would only repeat it, so this probe practically never fails.
startupProbe:
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 1000000
livenessProbe:
  periodSeconds: 10
  timeoutSeconds: 10
  failureThreshold: 6
readinessProbe:
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 3

pdb:
  # The budget lets a drain evict one member at a time.
  create: true

jobs:
  # Whether a job removes members before replicaCount or readReplicas.count is lowered.
  shrink: true
  # How long a job waits for the cluster. Kubernetes ends the job 45 seconds later, even if it has
  # not started. Keep the sum below Helm's --timeout.
  wait: 4m
  # A NetworkPolicy must admit the jobs' pods. They always have the label FULLNAME-client=true.
  podLabels: {}
  podAnnotations: {}
  resources:
    requests:
      cpu: 10m
      memory: 32Mi

# The revision of the release for which a check is skipped. Each refusal prints the value to set.
skipCheck:
  claims: 0
  conflicts: 0
  immutable: 0
  network: 0
  preStop: 0
  quorum: 0
  restore: 0
  secrets: 0
  security: 0
  shrink: 0

# These objects need the Prometheus Operator.
metrics:
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  prometheusRule:
    # The rules cover all clusters that a Prometheus scrapes, so enable them in one release only.
    enabled: false
    labels: {}
