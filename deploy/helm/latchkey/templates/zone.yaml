{{- if eq (.Values.zoneFrom | default "pod") "node" }}
{{- $name := include "latchkey.name" . }}
{{- $role := printf "%s:%s:zone" .Release.Namespace $name | quote }}
# Lets each pod's init container read the zone of its machine.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "latchkey.accountName" . }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
