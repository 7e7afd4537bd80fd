# The image that you built from the Dockerfile and pushed, as NAME:TAG. Required.
image: ""
imagePullSecrets: []

# The number of nodes. `helm upgrade` adds or removes members to match it.
replicas: 3
# With "auto", pods create the cluster or join it by themselves. "new" means the same. With "existing", a pod with an
# empty volume never creates a cluster, and joins only after `etcdctl member add`.
clusterState: auto
# A Secret whose key "token" holds the cluster token. If empty, the chart generates one. Set it if you deploy with `helm template`.
tokenSecret: ""
# Replace the running cluster's token by that in tokenSecret (docs/operate/security.md).
changeToken: false

tls:
  # A Secret with tls.crt, tls.key and ca.crt. If set, clients and peers use TLS.
  secret: ""
  # Require clients to present a certificate from ca.crt.
  clientCertAuth: false

auth:
  # A Secret with the keys "username" and "password" of a user with the root role. Once you have enabled
  # authentication, the chart needs it to change `replicas`.
  secret: ""

# Scheduled backups. Set url or claim to turn them on.
backup:
  # s3://BUCKET/PREFIX, optionally with ?endpoint=URL&region=REGION.
  url: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Leave it empty to use the role of serviceAccount.
  secret: ""
  # An existing ReadWriteMany volume claim, which all pods mount at /var/backups/latchkey.
  claim: ""
  interval: 1h
  # The number of backups to keep.
  keep: 24
  # Also keep the newest backup of each of this many days and weeks.
  keepDaily: 0
  keepWeekly: 0
  # Restore the newest backup if all pods have empty volumes. No other release may use the same destination.
  autoRestore: false
  # How long the pods wait before that. Set it above the longest TTL of a lock.
  restoreGrace: 2m
# Let a pod with damaged data set it aside and join as its own replacement. It has no effect with clusterState: existing.
autoRepair: true
# Let empty pods create an empty cluster beside the backups of a lost one. Unset it after the cluster has formed.
# With backup.autoRestore, it only lets them start although the bucket is missing.
allowEmptyCluster: false
# The backup that templates/restore.yaml restores. Set it only as docs/operate/disasters.md shows, never in a release.
restoreFrom: ""
# An image with a shell. If set, each restore Job waits in its container "upload" until you have copied the backup to
# restoreFrom, a path in /tmp (docs/operate/migration-kubernetes.md).
restoreUploadImage: ""
# The volume claims from which templates/recover.yaml builds a backup, and further flags of `latchkey recover`.
# Set them only as docs/operate/disasters.md shows, never in a release.
recoverFrom: []
recoverArgs: []

deadMembers:
  # Remove a member that has been dead for this long, such as 1h. If empty, never.
  removeAfter: ""
  # Keep at least this many members.
  minMembers: 3

# Keep an upgrade reversible until you run `latchkey upgrade finalize`.
holdClusterVersion: false

# History to keep, such as 1h. "0" keeps everything. A retention can fill the store unless compactNearQuota is true.
compactionRetention: ""
# Compact the oldest history at 75% of the quota: true, false, or "auto" for true unless you set a retention.
compactNearQuota: auto
# Further flags, such as --initial-splits=m.
extraArgs: []
# Further variables, volumes and mounts of the servers and the restore Jobs, in Kubernetes' syntax.
# For example, if your S3 server has a private CA, put its certificate into the ConfigMap s3-ca, and set:
#   extraEnv: [{name: SSL_CERT_FILE, value: /etc/s3-ca/ca.crt}]
#   extraVolumes: [{name: s3-ca, configMap: {name: s3-ca}}]
#   extraVolumeMounts: [{name: s3-ca, mountPath: /etc/s3-ca, readOnly: true}]
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# The service account of the servers and the restore Jobs. Without these values, it is the namespace's default.
# To back up with an IAM role, leave backup.secret empty, and use one of these:
#   - IRSA: set the annotation eks.amazonaws.com/role-arn to a role that trusts this account.
#   - EKS Pod Identity: set create to true, and associate the role with this account.
#   - An account that you manage: set name.
# Pods get their role only when they start, so run "kubectl rollout restart" on the StatefulSet after you change it.
serviceAccount:
  # Create the account. Without a name, annotations and zoneFrom=node imply this.
  create: false
  # An existing account, or the one to create. A created account has the StatefulSet's name by default.
  name: ""
  # For example, eks.amazonaws.com/role-arn.
  annotations: {}

# Set no user ID, group ID or fsGroup on any pod, so that OpenShift can assign them.
omitUserIDs: false

storage:
  # Allow three times the quota, which is 2 GiB by default, plus 2 GiB.
  size: 8Gi
  # If empty, the default storage class.
  className: ""

# A node's budgets follow from the memory limit and the cores. Keys and leases are in memory too, so raise the limit for
# millions of them. The chart omits a limit of 4Gi if the request is higher.
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 4Gi}

# "required" puts each pod on its own machine. "preferred" also fits a smaller Kubernetes cluster.
antiAffinity: required
# "required" leaves a pod pending rather than spread the pods unevenly over zones. Every machine then needs a zone label.
zoneSpread: preferred
# Zones and pods that should lead all shards, best first, such as [zone=east, node=latchkey-0].
# It applies once; "latchkey placement set" changes it later.
preferredLeaders: []
# Where a node finds its zone. "pod" is the pod's label, which Kubernetes sets from version 1.35. "node" is the machine's
# label, which works on every version but creates a ClusterRole. "none" sets no zone.
zoneFrom: pod
nodeSelector: {}
tolerations: []
podAnnotations: {}

# The pods of the updater and of the upgrade hook.
helpers:
  resources:
    requests: {cpu: 10m, memory: 64Mi}
  podAnnotations: {}
