{{/* A StatefulSet's name must leave room for the suffixes that Kubernetes adds. */}}
{{- define "latchkey.name" -}}
{{- ternary .Release.Name (printf "%s-latchkey" .Release.Name) (contains "latchkey" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "latchkey.selector" -}}
app.kubernetes.io/name: latchkey
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "latchkey.labels" -}}
{{ include "latchkey.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "latchkey.scheme" -}}
{{- if .Values.tls.secret }}https{{ else }}http{{ end -}}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "latchkey.domain" -}}
{{ include "latchkey.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end -}}
