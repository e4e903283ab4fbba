{{- if .Values.networkPolicy.enabled }}
{{- $servers := dict "podSelector" (dict "matchLabels" (include "gamekeeper.selector" . | fromYaml)) }}
{{- $release := dict "podSelector" (dict "matchLabels" (include "gamekeeper.releaseLabels" . | fromYaml)) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "gamekeeper.metadata" . | nindent 2 }}
spec:
  podSelector: {{ toJson $servers.podSelector }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2888}]
      from: [{{ toJson $servers }}]
    - ports: [{port: 2181}, {port: 2281}]
      {{- with .Values.networkPolicy.clients }}
      # `gamekeeper status` queries the client ports of the other servers.
      from: {{ append . $servers | toJson }}
      {{- end }}
    - ports: [{port: 7000}]
      {{- with .Values.networkPolicy.monitoring }}
      # A backup checks that its server is ready.
      from: {{ append . $release | toJson }}
      {{- end }}
{{- end }}
