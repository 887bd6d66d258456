## An example configuration for one member of a three-member cluster:
##
##   quorate --config-file /etc/quorate/quorate.yaml
##
## The keys are named like the flags in `quorate --help`, but those for certificates belong in the
## two sections at the end. With a configuration file, other flags and ETCD_* variables are ignored.
## Remove a single leading # to enable an optional setting.
##
## Quorate accepts units such as 8GiB and 10m. etcd needs plain numbers there: bytes, milliseconds
## for the two raft timings, and nanoseconds for other durations.

## The name and the addresses of this machine differ on each member.
name: infra1
data-dir: /var/lib/etcd
listen-client-urls: http://10.0.0.1:2379,http://127.0.0.1:2379
advertise-client-urls: http://10.0.0.1:2379
listen-peer-urls: http://10.0.0.1:2380
initial-advertise-peer-urls: http://10.0.0.1:2380

## A separate port for /metrics and the health checks.
listen-metrics-urls: http://127.0.0.1:2381

## With `auto-join`, an empty member joins the listed members, and founds a cluster only if all of
## them are empty. With authentication, it needs a login; see docs/tasks/membership.md.
auto-join: true
#auto-join-password-file: /etc/quorate/root.password

## List all members, and give each cluster its own token.
initial-cluster: infra1=http://10.0.0.1:2380,infra2=http://10.0.0.2:2380,infra3=http://10.0.0.3:2380
initial-cluster-state: new
initial-cluster-token: etcd-cluster-1

## Give up the older history rather than reject writes.
#auto-compaction-when-full: true

## SIGHUP applies changes to the keys of this paragraph without a restart.
auto-compaction-mode: periodic
auto-compaction-retention: 1h
quota-backend-bytes: 8GiB
log-level: info
#warning-unary-request-duration: 300ms

## Raise both on slow networks. The election timeout must be at least five heartbeat intervals.
#heartbeat-interval: 100ms
#election-timeout: 1s

## Without this key, the member uses 90 % of the memory limit of its cgroup.
#memory-limit: 4GiB

## Compare the data of all members regularly.
#corrupt-check-time: 4h

## Back up continuously. Credentials such as AWS_SECRET_ACCESS_KEY come from the environment.
#backup-to: s3://my-bucket/my-cluster?region=eu-central-1
#backup-retention: 7d
#backup-verify-interval: 24h

## Use `console` for a log that is easier to read than JSON.
#log-format: console
#log-outputs: [stderr]

## For TLS, enable these sections and change the client and peer URLs above to https.
#client-transport-security:
#  cert-file: /etc/quorate/pki/server.pem
#  key-file: /etc/quorate/pki/server-key.pem
#  trusted-ca-file: /etc/quorate/pki/ca.pem
#  client-cert-auth: true
#peer-transport-security:
#  cert-file: /etc/quorate/pki/peer.pem
#  key-file: /etc/quorate/pki/peer-key.pem
#  trusted-ca-file: /etc/quorate/pki/ca.pem
#  client-cert-auth: true
