{{- /* With restoreFrom, restore.yaml has the account. */}}
{{- if not .Values.restoreFrom }}
{{- include "latchkey.account" . }}
{{- end }}
