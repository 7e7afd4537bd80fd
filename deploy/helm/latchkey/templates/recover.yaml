{{- /* These objects build a backup from the volumes that survive a lost quorum, and are no part of a release. See docs/operate/disasters.md. */}}
{{- if .Values.recoverFrom }}
{{- if lookup "v1" "ServiceAccount" .Release.Namespace "default" }}
{{- fail "recoverFrom is only for helm template --show-only templates/recover.yaml; see docs/operate/disasters.md" }}
{{- end }}
{{- $name := include "latchkey.name" . }}
{{- $labels := printf "%s\napp.kubernetes.io/component: recover" (include "latchkey.helperLabels" .) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-recovered
  # A restore deletes the claims that have the servers' labels.
  labels: {{- $labels | nindent 4 }}
spec: {{- include "latchkey.claim" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-recover
  labels: {{- $labels | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations: {{ (.Values.helpers).podAnnotations | default dict | toJson }}
    spec:
      {{- include "latchkey.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: recover
          {{- include "latchkey.container" . | nindent 10 }}
          resources: {{ include "latchkey.resources" . }}
          args:
            - recover
            {{- range .Values.recoverFrom }}
            - /mnt/{{ . }}/data
            {{- end }}
            - --output=/var/backups/latchkey/recovered.db
            {{- range .Values.recoverArgs }}
            - {{ quote . }}
            {{- end }}
          volumeMounts:
            - {name: output, mountPath: /var/backups/latchkey}
            {{- range $i, $claim := .Values.recoverFrom }}
            - {name: data-{{ $i }}, mountPath: /mnt/{{ $claim }}, readOnly: true}
            {{- end }}
      volumes:
        - name: output
          persistentVolumeClaim: {claimName: {{ $name }}-recovered}
        {{- range $i, $claim := .Values.recoverFrom }}
        - name: data-{{ $i }}
          persistentVolumeClaim: {claimName: {{ quote $claim }}}
        {{- end }}
{{- end }}
