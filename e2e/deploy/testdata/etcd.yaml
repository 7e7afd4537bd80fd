# The etcd of TestKubernetesMigration. The stand-in kubelet puts every pod into the chart's DNS domain.
apiVersion: v1
kind: Service
metadata: {name: etcd}
spec:
  selector: {app: etcd}
  ports: [{name: etcd-client, port: 2379, targetPort: etcd-client}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}
  selector:
    matchLabels: {app: etcd}
  template:
    metadata:
      labels: {app: etcd}
    spec:
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: etcd
          image: etcd
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/etcd/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --advertise-client-urls=http://$(POD_NAME).latchkey-peers.locks.svc:2379
            - --initial-advertise-peer-urls=http://$(POD_NAME).latchkey-peers.locks.svc:2380
            - --initial-cluster=etcd-0=http://etcd-0.latchkey-peers.locks.svc:2380,etcd-1=http://etcd-1.latchkey-peers.locks.svc:2380,etcd-2=http://etcd-2.latchkey-peers.locks.svc:2380
            - --log-level=error
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          ports: [{name: etcd-client, containerPort: 2379}]
          readinessProbe:
            httpGet: {path: "/health?exclude=CORRUPT", port: etcd-client}
          volumeMounts: [{name: data, mountPath: /var/lib/etcd}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
