{{- $set := include "latchkey.name" . }}
{{- $name := printf "%s-prepare" $set }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $endpoints := list }}
{{- range until (int .Values.replicas) }}
{{- $endpoints = append $endpoints (printf "%s://%s-%d.%s:2379" (include "latchkey.scheme" $) $set . (include "latchkey.domain" $)) }}
{{- end }}
# Removes members before Helm deletes their pods. See docs/design/kubernetes.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "1"
spec:
  backoffLimit: 1
  activeDeadlineSeconds: 3600
  template:
    metadata:
      labels: {{- include "latchkey.helperLabels" . | nindent 8 }}
        app.kubernetes.io/component: prepare
      annotations: {{ (.Values.helpers).podAnnotations | default dict | toJson }}
    spec:
      {{- include "latchkey.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      containers:
        - name: prepare
          {{- include "latchkey.container" . | nindent 10 }}
          resources: {{ include "latchkey.helperResources" . }}
          args: [kubernetes, prepare, {{ $set }}, {{ quote .Values.replicas }}, --service-account=/etc/latchkey/account]
          env:
            - {name: ETCDCTL_ENDPOINTS, value: {{ join "," $endpoints | quote }}}
            {{- if .Values.tls.secret }}
            - {name: ETCDCTL_CACERT, value: /etc/latchkey/tls/ca.crt}
            {{- end }}
            {{- if .Values.tls.clientCertAuth }}
            - {name: ETCDCTL_CERT, value: /etc/latchkey/tls/tls.crt}
            - {name: ETCDCTL_KEY, value: /etc/latchkey/tls/tls.key}
            {{- end }}
            {{- /* The Secrets are optional, because Argo CD runs the hook before it creates them. */}}
            {{- with (.Values.auth).secret }}
            - name: ETCDCTL_USER
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: username, optional: true}
            - name: ETCDCTL_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: password, optional: true}
            {{- end }}
          volumeMounts:
            - {name: account, mountPath: /etc/latchkey/account, readOnly: true}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /etc/latchkey/tls, readOnly: true}
            {{- end }}
      volumes: {{- include "latchkey.accountVolume" . | nindent 8 }}
        {{- with .Values.tls.secret }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288, optional: true} # 0440
        {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $set }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
