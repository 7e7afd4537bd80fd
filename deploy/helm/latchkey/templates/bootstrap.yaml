{{- $name := include "latchkey.name" . }}
# Only a pod with an empty volume uses these settings. They are not in the pod template, so that
# adding a member does not restart the others.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
data:
  LATCHKEY_INITIAL_CLUSTER: {{ include "latchkey.members" . | quote }}
  # The pod template overrides this with "auto", unless clusterState is "existing".
  LATCHKEY_INITIAL_CLUSTER_STATE: existing
{{- if not .Values.tokenSecret }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (printf "%s-token" $name) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-token
  labels: {{- include "latchkey.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, so their token does too.
    helm.sh/resource-policy: keep
{{- if or (not $secret) (get $secret "immutable") }}
# helm template draws a new token each time. Pods with another token would not recognize the cluster.
immutable: true
{{- end }}
data:
  token: {{ $secret | dig "data" "token" (randAlphaNum 48 | b64enc) | quote }}
{{- end }}
