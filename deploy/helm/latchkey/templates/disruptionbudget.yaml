{{- /* Fewer than three nodes cannot lose one, and a budget of 0 would block every drain. */}}
{{- if ge (int .Values.replicas) 3 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "latchkey.name" . }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "latchkey.selector" . | nindent 6 }}
{{- end }}
