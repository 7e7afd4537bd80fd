{{- $set := include "latchkey.name" . }}
{{- $name := printf "%s-updater" $set }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $set .) }}
{{- end }}
# Replaces outdated pods when the quorum does not need them. See docs/design/kubernetes.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
spec:
  replicas: 1
  # Recreate would wait for a pod that was evicted or whose machine is dead. Updaters may overlap.
  # With maxUnavailable above 0, `helm --wait` of Helm 3 would not wait for the new one.
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  # The updater is ready only after it has replaced all pods.
  progressDeadlineSeconds: 3600
  selector:
    matchLabels: {{- include "latchkey.helperLabels" . | nindent 6 }}
      app.kubernetes.io/component: updater
  template:
    metadata:
      labels: {{- include "latchkey.helperLabels" . | nindent 8 }}
        app.kubernetes.io/component: updater
      annotations: {{ (.Values.helpers).podAnnotations | default dict | toJson }}
    spec:
      {{- include "latchkey.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: updater
          {{- include "latchkey.container" . | nindent 10 }}
          resources: {{ include "latchkey.helperResources" . }}
          args:
            - kubernetes
            - update
            - {{ $set }}
            - --digest={{ include "latchkey.digest" . }}
            - --listen=0.0.0.0:2381
            - --service-account=/etc/latchkey/account
          ports:
            - {name: probe, containerPort: 2381}
          readinessProbe:
            httpGet: {path: /readyz, port: probe}
            periodSeconds: 2
            failureThreshold: 1
          volumeMounts:
            - {name: account, mountPath: /etc/latchkey/account, readOnly: true}
      volumes: {{- include "latchkey.accountVolume" . | nindent 8 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $set }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [delete]}
  - {apiGroups: [""], resources: [pods/eviction], resourceNames: {{ toJson $pods }}, verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
