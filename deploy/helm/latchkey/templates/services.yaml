apiVersion: v1
kind: Service
metadata:
  name: {{ include "latchkey.name" . }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
spec:
  selector: {{- include "latchkey.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "latchkey.name" . }}-peers
  labels: {{- include "latchkey.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Pods must find each other before any of them can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "latchkey.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
