{{- $name := include "latchkey.name" . }}
{{- $scheme := include "latchkey.scheme" . }}
{{- $url := printf "%s://$(POD_NAME).%s" $scheme (include "latchkey.domain" .) }}
{{- if and .Values.tls.clientCertAuth (not .Values.tls.secret) }}
{{- fail "tls.clientCertAuth requires tls.secret" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # No pod is ready until a quorum runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "latchkey.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "latchkey.labels" . | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      # Service links would add LATCHKEY_* variables, which the server reads as settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      imagePullSecrets: {{- toYaml .Values.imagePullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "latchkey.selector" . | nindent 18 }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- include "latchkey.selector" $ | nindent 20 }}
            {{- end }}
      containers:
        - name: latchkey
          image: {{ required "set image to one that you built from the Dockerfile" .Values.image | quote }}
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/latchkey/data
            - --listen-client-urls={{ $scheme }}://0.0.0.0:2379
            - --listen-peer-urls={{ $scheme }}://0.0.0.0:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --advertise-client-urls={{ $url }}:2379
            - --initial-advertise-peer-urls={{ $url }}:2380
            - --auto-compaction-retention={{ .Values.compactionRetention }}
            - --log-format=json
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
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: LATCHKEY_INITIAL_CLUSTER_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ .Values.tokenSecret | default (printf "%s-token" $name) | quote }}, key: token}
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
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/latchkey}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /etc/latchkey/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: {{ quote .Values.tls.secret }}, defaultMode: 288} # 0440
            {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
