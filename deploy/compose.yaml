# Three members in containers, each with its own volume:
#
#   docker compose -f deploy/compose.yaml up --build
#   etcdctl --endpoints 127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379 endpoint status -w table
#
# The members find each other by their service names, and clients on the host use the published
# ports. There are neither TLS nor users, so the ports are published only on the loopback address.

x-member: &member
  build:
    context: ..
    dockerfile: deploy/Containerfile
  image: quorate
  restart: unless-stopped
  # Give a leader time to transfer leadership before it exits.
  stop_grace_period: 20s
  healthcheck:
    test: ["CMD", "etcdctl", "endpoint", "health"]
    interval: 10s
    timeout: 6s
    start_period: 30s

x-environment: &environment
  ETCD_AUTO_JOIN: "true"
  ETCD_DATA_DIR: /data
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: infra1=http://infra1:2380,infra2=http://infra2:2380,infra3=http://infra3:2380
  ETCD_INITIAL_CLUSTER_STATE: new
  ETCD_INITIAL_CLUSTER_TOKEN: quorate-compose

services:
  infra1:
    <<: *member
    hostname: infra1
    environment:
      <<: *environment
      ETCD_NAME: infra1
      ETCD_ADVERTISE_CLIENT_URLS: http://infra1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://infra1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["infra1:/data"]

  infra2:
    <<: *member
    hostname: infra2
    environment:
      <<: *environment
      ETCD_NAME: infra2
      ETCD_ADVERTISE_CLIENT_URLS: http://infra2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://infra2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["infra2:/data"]

  infra3:
    <<: *member
    hostname: infra3
    environment:
      <<: *environment
      ETCD_NAME: infra3
      ETCD_ADVERTISE_CLIENT_URLS: http://infra3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://infra3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["infra3:/data"]

volumes:
  infra1:
  infra2:
  infra3:
