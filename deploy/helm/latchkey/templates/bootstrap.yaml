{{- $name := include "latchkey.name" . }}
{{- $members := list }}
{{- range until (int .Values.replicas) }}
{{- $members = append $members (printf "%s-%d=%s://%s-%d.%s:2380" $name . (include "latchkey.scheme" $) $name . (include "latchkey.domain" $)) }}
{{- end }}
{{- $list := join "," $members }}
{{- /* New pods that are a majority of the list could create a second cluster. See docs/design/membership.md. */}}
{{- $state := .Values.clusterState }}
{{- if and (eq $state "new") .Release.IsUpgrade }}
{{- /* An upgrade may repair an installation whose initial members have not all started. */}}
{{- $live := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" dict }}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 }}
{{- $unchanged := and (eq (get $live "LATCHKEY_INITIAL_CLUSTER_STATE") "new") (eq (get $live "LATCHKEY_INITIAL_CLUSTER") $list) }}
{{- if not (and $unchanged (lt (int $ready) (len $members))) }}
{{- $state = "existing" }}
{{- end }}
{{- else if eq $state "new" }}
{{- /* Volumes outlive a release, so an installation may add pods to a cluster too. */}}
{{- $first := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) }}
{{- $last := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-%d" $name (sub (len $members) 1)) }}
{{- if and $first (not $last) }}
{{- $state = "existing" }}
{{- end }}
{{- end }}
# Only a pod with an empty volume uses these settings. They are not in the pod template, so that
# adding a member does not restart the others.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
data:
  LATCHKEY_INITIAL_CLUSTER: {{ $list | quote }}
  LATCHKEY_INITIAL_CLUSTER_STATE: {{ $state }}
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
