{{- /* These objects fill the volumes before an installation, and are no part of a release. See docs/operate/disasters.md. */}}
{{- if .Values.restoreFrom }}
{{- if lookup "v1" "ServiceAccount" .Release.Namespace "default" }}
{{- fail "restoreFrom is only for helm template --show-only templates/restore.yaml; see docs/operate/disasters.md" }}
{{- end }}
{{- if list .Values.extraArgs .Values.extraEnv | toJson | regexMatch "-initial-cluster-token|LATCHKEY_INITIAL_CLUSTER_TOKEN" }}
{{- fail "a restore would ignore the token in extraArgs or extraEnv; move it into a Secret, and set tokenSecret" }}
{{- end }}
{{- if and .Values.restoreUploadImage (ne (dir .Values.restoreFrom) "/tmp") }}
{{- fail "with restoreUploadImage, restoreFrom must name a file in /tmp" }}
{{- end }}
{{- include "latchkey.account" . }}
{{- $labels := printf "%s\napp.kubernetes.io/component: restore" (include "latchkey.helperLabels" .) }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "latchkey.name" $) . }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $pod }}
  labels: {{- include "latchkey.selector" $ | nindent 4 }}
spec: {{- include "latchkey.claim" $ | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $pod }}-restore
  labels: {{- $labels | nindent 4 }}
spec:
  backoffLimit: 6
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations: {{ toJson $.Values.helpers.podAnnotations }}
    spec:
      {{- include "latchkey.pod" $ | nindent 6 }}
      # A volume may stay on the machine or in the zone of its first pod.
      {{- include "latchkey.spread" (dict "Values" $.Values "selector" $labels) | nindent 6 }}
      {{- with include "latchkey.accountName" $ }}
      serviceAccountName: {{ . }}
      {{- end }}
      restartPolicy: Never
      {{- with $.Values.restoreUploadImage }}
      initContainers:
        - name: upload
          {{- include "latchkey.container" (dict "Values" (dict "image" .)) | nindent 10 }}
          resources: {{ include "latchkey.helperResources" $ }}
          workingDir: /tmp
          command: [sh]
          # The last second lets kubectl exec finish before its container ends.
          args: [-c, 'trap "exit 1" TERM; until [ -e "$0" ]; do sleep 1; done; sleep 1', {{ quote $.Values.restoreFrom }}]
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      {{- end }}
      containers:
        - name: restore
          {{- include "latchkey.container" $ | nindent 10 }}
          resources: {{ include "latchkey.resources" $ }}
          args:
            - snapshot
            - restore
            - {{ quote $.Values.restoreFrom }}
            - --name={{ $pod }}
            - --data-dir=/var/lib/latchkey/data
            - --initial-advertise-peer-urls={{ include "latchkey.scheme" $ }}://{{ $pod }}.{{ include "latchkey.domain" $ }}:2380
            - --initial-cluster={{ include "latchkey.members" $ }}
            - --initial-cluster-token-file=/etc/latchkey/token/token
          {{- with $.Values.backup.secret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          env:
            # Replace the result of a killed attempt, but never the data of a node.
            - {name: LATCHKEY_RESTORE_RETRY, value: "true"}
            {{- with $.Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/latchkey}
            - {name: token, mountPath: /etc/latchkey/token, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if $.Values.backup.claim }}
            - {name: backups, mountPath: /var/backups/latchkey, readOnly: true}
            {{- end }}
            {{- with $.Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $pod }}}
        - name: token
          secret: {secretName: {{ include "latchkey.tokenSecret" $ }}, defaultMode: 288} # 0440
        - {name: tmp, emptyDir: {}}
        {{- with $.Values.backup.claim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- with $.Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
{{- end }}
