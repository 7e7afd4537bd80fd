# A three-node cluster on one machine, for development. It has no TLS or authentication, so its
# ports are published on loopback only.
name: latchkey

x-node: &node
  build: ../..
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  environment:
    LATCHKEY_DATA_DIR: /var/lib/latchkey/data
    LATCHKEY_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    LATCHKEY_LISTEN_PEER_URLS: http://0.0.0.0:2380
    LATCHKEY_LISTEN_METRICS_URLS: http://0.0.0.0:2381
    LATCHKEY_INITIAL_CLUSTER_STATE: auto
    # Anyone who knows the token and reaches the peer port can join.
    LATCHKEY_INITIAL_CLUSTER_TOKEN: ${LATCHKEY_INITIAL_CLUSTER_TOKEN:-latchkey-development}
    # List every service. One that you add later joins by itself.
    LATCHKEY_INITIAL_CLUSTER: n1=http://n1:2380,n2=http://n2:2380,n3=http://n3:2380
    LATCHKEY_COMPACT_NEAR_QUOTA: "true"
    LATCHKEY_HOLD_CLUSTER_VERSION: ${LATCHKEY_HOLD_CLUSTER_VERSION:-false}
  healthcheck:
    test: [CMD, /usr/local/bin/latchkey, locks, show, healthcheck, "--endpoints=127.0.0.1:2379"]
    interval: 5s
    start_period: 30s

services:
  n1:
    <<: *node
    command:
      - --name=n1
      - --advertise-client-urls=http://n1:2379
      - --initial-advertise-peer-urls=http://n1:2380
    ports: ["127.0.0.1:12379:2379"]
    volumes: ["n1:/var/lib/latchkey"]
  n2:
    <<: *node
    command:
      - --name=n2
      - --advertise-client-urls=http://n2:2379
      - --initial-advertise-peer-urls=http://n2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["n2:/var/lib/latchkey"]
  n3:
    <<: *node
    command:
      - --name=n3
      - --advertise-client-urls=http://n3:2379
      - --initial-advertise-peer-urls=http://n3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["n3:/var/lib/latchkey"]

volumes:
  n1:
  n2:
  n3:
