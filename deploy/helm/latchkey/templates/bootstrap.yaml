{{- $name := include "latchkey.name" . }}
{{- $members := list }}
{{- range until (int .Values.replicas) }}
{{- $members = append $members (printf "%s-%d=%s://%s-%d.%s:2380" $name . (include "latchkey.scheme" $) $name . (include "latchkey.domain" $)) }}
{{- end }}
# Only a pod with an empty volume uses these settings. They are not in the pod template, so that
# adding a member does not restart the others.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
data:
  LATCHKEY_INITIAL_CLUSTER: {{ join "," $members | quote }}
  LATCHKEY_INITIAL_CLUSTER_STATE: {{ .Values.clusterState }}
{{- if not .Values.tokenSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-token
  labels: {{- include "latchkey.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, so their token does too.
    helm.sh/resource-policy: keep
data:
  token: {{ lookup "v1" "Secret" .Release.Namespace (printf "%s-token" $name) | dig "data" "token" (randAlphaNum 48 | b64enc) | quote }}
{{- end }}
