# The image that you built from the Dockerfile and pushed, as NAME:TAG. Required.
image: ""
imagePullSecrets: []

# The number of nodes. To change it later, follow docs/install.md.
replicas: 3
# With "new", `helm install` creates a cluster, and `helm upgrade` switches to "existing". With "existing", a pod with an
# empty volume joins after `etcdctl member add`. If you deploy with `helm template`, set "existing" once the pods are ready.
clusterState: new
# A Secret whose key "token" holds the cluster token. If empty, the chart generates one. Set it if you deploy with `helm template`.
tokenSecret: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. If set, clients and peers use TLS.
  secret: ""
  # Require clients to present a certificate from ca.crt.
  clientCertAuth: false

# History to keep. "0" turns automatic compaction off.
compactionRetention: 1h
# Further flags, such as --initial-splits=m.
extraArgs: []

storage:
  # Allow three times the quota, which is 2 GiB by default, plus 2 GiB.
  size: 8Gi
  # If empty, the default storage class.
  className: ""

resources:
  requests: {cpu: 250m, memory: 512Mi}

# "required" puts each pod on its own machine. "preferred" also fits a smaller Kubernetes cluster.
antiAffinity: required
nodeSelector: {}
tolerations: []
podAnnotations: {}
