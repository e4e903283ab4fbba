{{- $service := .Values.service -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "gamekeeper.metadata" . | nindent 2 }}
    {{- with $service.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations: {{ toJson $service.annotations }}
spec:
  {{- range $field := list "type" "clusterIP" "externalTrafficPolicy" "loadBalancerSourceRanges" }}
  {{- with get $service $field }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "gamekeeper.selector" . | nindent 4 }}
  ports:
    {{- if include "gamekeeper.plaintext" . }}
    - {name: client, port: {{ $service.port }}, targetPort: client{{ with $service.nodePort }}, nodePort: {{ . }}{{ end }}}
    {{- end }}
    {{- if .Values.tls.client.secretName }}
    - {name: client-tls, port: {{ $service.tlsPort }}, targetPort: client-tls{{ with $service.tlsNodePort }}, nodePort: {{ . }}{{ end }}}
    {{- end }}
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
    {{- if include "gamekeeper.plaintext" . }}
    - {name: client, port: 2181, targetPort: client}
    {{- end }}
    {{- if .Values.tls.client.secretName }}
    - {name: client-tls, port: 2281, targetPort: client-tls}
    {{- end }}
    - {name: quorum, port: 2888, targetPort: quorum}
    - {name: metrics, port: 7000, targetPort: metrics}
