# The values with which the chart takes over a release of Bitnami's etcd chart. Read "Taking over from
# Bitnami's chart" in docs/tasks/helm.md first: replicaCount, persistence, tls and auth must match
# too.

# The StatefulSet, the claims and the peer URLs keep their names.
nameOverride: etcd

# The files on the volumes belong to this user.
podSecurityContext:
  runAsUser: 1001
  runAsGroup: 1001
  fsGroup: 1001

auth:
  existingSecretPasswordKey: etcd-root-password
