# As shipped, this is a single node that only this machine can reach.
# The keys are the flags of `latchkey --help-all`, except for the TLS sections below.
name: default
data-dir: /var/lib/latchkey/data
listen-client-urls: http://127.0.0.1:2379
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380
initial-advertise-peer-urls: http://127.0.0.1:2380
# For Prometheus. Unlike the client port, it also responds while the node waits to start.
listen-metrics-urls: http://127.0.0.1:2381
compact-near-quota: true

# For a cluster, set this node's name and address above and the following on every node,
# before the first start.
#initial-cluster: n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380
#initial-cluster-token: replace-with-a-random-secret

# For TLS, change the URLs to https. The user latchkey must be able to read these files.
#client-transport-security:
#  cert-file: /etc/latchkey/node.crt
#  key-file: /etc/latchkey/node.key
#peer-transport-security:
#  cert-file: /etc/latchkey/node.crt
#  key-file: /etc/latchkey/node.key
#  trusted-ca-file: /etc/latchkey/ca.crt
