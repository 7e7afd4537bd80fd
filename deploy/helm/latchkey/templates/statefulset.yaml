{{- if and .Values.tls.clientCertAuth (not .Values.tls.secret) }}
{{- fail "tls.clientCertAuth requires tls.secret" }}
{{- end }}
{{- if and (.Values.backup).url (.Values.backup).claim }}
{{- fail "set only one of backup.url and backup.claim" }}
{{- end }}
{{- if and (.Values.backup).autoRestore (not (or .Values.backup.url .Values.backup.claim)) }}
{{- fail "backup.autoRestore requires backup.url or backup.claim" }}
{{- end }}
{{- if and (.Values.backup).autoRestore (eq .Values.clusterState "existing") }}
{{- fail "backup.autoRestore cannot be combined with clusterState=existing" }}
{{- end }}
{{- if and .Values.changeToken (not .Values.tokenSecret) }}
{{- fail "changeToken requires tokenSecret, the Secret with the new token" }}
{{- end }}
{{- /* Helm ignores unknown values, which must not happen to these. */}}
{{- range list "holdClusterVersion" "tokenSecret" "changeToken" "clusterState" "tls" "compactNearQuota" "autoRepair" "allowEmptyCluster" "restoreFrom" "recoverFrom" }}
{{- include "latchkey.rejectMisspelling" (dict "values" $.Values "path" "" "name" .) }}
{{- end }}
{{- include "latchkey.rejectMisspelling" (dict "values" (.Values.backup | default dict) "path" "backup." "name" "autoRestore") }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "latchkey.name" . }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
  annotations:
    latchkey/digest: {{ include "latchkey.digest" . | quote }}
spec: {{- include "latchkey.statefulSetSpec" . }}

{{- define "latchkey.statefulSetSpec" }}
{{- $name := include "latchkey.name" . }}
{{- $scheme := include "latchkey.scheme" . }}
{{- $url := printf "%s://$(POD_NAME).%s" $scheme (include "latchkey.domain" .) }}
{{- /* After --reuse-values, a value is absent if the chart of the first installation lacked it. */}}
{{- $backup := .Values.backup | default dict }}
{{- $zoneFrom := .Values.zoneFrom | default "pod" }}
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # No pod is ready until a quorum runs.
  podManagementPolicy: Parallel
  # The updater replaces the pods. Kubernetes would take one even while another is down.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  # Clients need this long to reconnect (docs/reference/performance.md, "Rolling restarts").
  minReadySeconds: 20
  selector:
    matchLabels: {{- include "latchkey.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "latchkey.labels" . | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      {{- include "latchkey.pod" . | nindent 6 }}
      {{- include "latchkey.spread" (dict "Values" .Values "selector" (include "latchkey.selector" .)) | nindent 6 }}
      {{- with include "latchkey.accountName" . }}
      serviceAccountName: {{ . }}
      {{- end }}
      {{- if eq $zoneFrom "node" }}
      initContainers:
        - name: zone
          {{- include "latchkey.container" . | nindent 10 }}
          args: [kubernetes, zone, $(NODE_NAME), /etc/latchkey/zone/name, --service-account=/etc/latchkey/account]
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          resources: {{ include "latchkey.resources" . }}
          volumeMounts:
            - {name: account, mountPath: /etc/latchkey/account, readOnly: true}
            - {name: zone, mountPath: /etc/latchkey/zone}
      {{- end }}
      containers:
        - name: latchkey
          {{- include "latchkey.container" . | nindent 10 }}
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/latchkey/data
            - --listen-client-urls={{ $scheme }}://0.0.0.0:2379
            - --listen-peer-urls={{ $scheme }}://0.0.0.0:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --advertise-client-urls={{ $url }}:2379
            - --initial-advertise-peer-urls={{ $url }}:2380
            {{- with include "latchkey.retention" . }}
            - --auto-compaction-retention={{ . }}
            {{- end }}
            - --log-format=json
            {{- if ne .Values.clusterState "existing" }}
            - --initial-cluster-state=auto
            {{- if .Values.autoRepair }}
            - --auto-repair
            {{- end }}
            {{- end }}
            {{- if eq $zoneFrom "node" }}
            - --zone-file=/etc/latchkey/zone/name
            {{- end }}
            {{- with .Values.preferredLeaders }}
            - {{ join "," . | printf "--preferred-leaders=%s" | quote }}
            {{- end }}
            {{- if .Values.allowEmptyCluster }}
            - --allow-empty-cluster
            {{- end }}
            {{- if .Values.holdClusterVersion }}
            - --hold-cluster-version
            {{- end }}
            {{- with (.Values.deadMembers).removeAfter }}
            - --remove-dead-members-after={{ . }}
            - --min-members={{ $.Values.deadMembers.minMembers | default 3 }}
            {{- end }}
            {{- if or $backup.url $backup.claim }}
            - {{ printf "--backup-url=%s" ($backup.url | default "/var/backups/latchkey") | quote }}
            - --backup-interval={{ $backup.interval | default "1h" }}
            - --backup-keep={{ $backup.keep | default 24 }}
            {{- if $backup.autoRestore }}
            - --auto-restore
            - --auto-restore-grace={{ $backup.restoreGrace | default "2m" }}
            {{- end }}
            {{- with $backup.keepDaily }}
            - --backup-keep-daily={{ . }}
            {{- end }}
            {{- with $backup.keepWeekly }}
            - --backup-keep-weekly={{ . }}
            {{- end }}
            {{- end }}
            {{- if .Values.tls.secret }}
            - --cert-file=/etc/latchkey/tls/tls.crt
            - --key-file=/etc/latchkey/tls/tls.key
            - --peer-cert-file=/etc/latchkey/tls/tls.crt
            - --peer-key-file=/etc/latchkey/tls/tls.key
            - --peer-trusted-ca-file=/etc/latchkey/tls/ca.crt
            # A certificate cannot name the changing addresses of pods.
            - --peer-skip-client-san-verification
            {{- end }}
            {{- if .Values.tls.clientCertAuth }}
            - --client-cert-auth
            - --trusted-ca-file=/etc/latchkey/tls/ca.crt
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          envFrom:
            - configMapRef: {name: {{ $name }}}
            {{- with $backup.secret }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: LATCHKEY_INITIAL_CLUSTER_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ include "latchkey.tokenSecret" . }}, key: token}
            {{- if .Values.changeToken }}
            - {name: LATCHKEY_CHANGE_CLUSTER_TOKEN, value: "true"}
            {{- end }}
            - name: LATCHKEY_COMPACT_NEAR_QUOTA
              value: {{ include "latchkey.compactNearQuota" . | quote }}
            {{- if eq $zoneFrom "pod" }}
            - name: LATCHKEY_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            # A CORRUPT alarm must not cut all clients off from keepalives. The pod that it names fails the other checks.
            httpGet: {path: "/readyz?exclude=data_corruption", port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ include "latchkey.resources" . }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/latchkey}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /etc/latchkey/tls, readOnly: true}
            {{- end }}
            {{- if $backup.claim }}
            - {name: backups, mountPath: /var/backups/latchkey}
            {{- end }}
            {{- if eq $zoneFrom "node" }}
            - {name: zone, mountPath: /etc/latchkey/zone, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- with .Values.tls.secret }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288} # 0440
        {{- end }}
        {{- with $backup.claim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- if eq $zoneFrom "node" }}
        - {name: zone, emptyDir: {}}
        {{- include "latchkey.accountVolume" . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "latchkey.claim" . | nindent 8 }}
{{- end }}
