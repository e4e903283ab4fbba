{{- define "gamekeeper.clientPorts" }}
{{- if include "gamekeeper.plaintext" . }}
    - {name: client, port: 2181, targetPort: client}
{{- end }}
{{- if .Values.tls.client.secretName }}
    - {name: client-tls, port: 2281, targetPort: client-tls}
{{- end }}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "gamekeeper.metadata" . | nindent 2 }}
spec:
  selector:
    {{- include "gamekeeper.selector" . | nindent 4 }}
  ports:
    {{- include "gamekeeper.clientPorts" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "gamekeeper.name" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "gamekeeper.labels" . | nindent 4 }}
    app.kubernetes.io/component: headless
spec:
  clusterIP: None
  # A server becomes ready only after it has found its peers by their names.
  publishNotReadyAddresses: true
  selector:
    {{- include "gamekeeper.selector" . | nindent 4 }}
  ports:
    {{- include "gamekeeper.clientPorts" . }}
    - {name: quorum, port: 2888, targetPort: quorum}
    - {name: metrics, port: 7000, targetPort: metrics}
