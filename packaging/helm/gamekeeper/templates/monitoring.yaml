{{- /* Each release gets its own Prometheus job label, because some alerts aggregate by job. */}}
{{- $job := printf "%s/%s" .Release.Namespace (include "gamekeeper.name" .) }}
{{- if .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "gamekeeper.metadata" . | nindent 2 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "gamekeeper.releaseLabels" . | nindent 6 }}
      app.kubernetes.io/component: headless
  endpoints:
    - port: metrics
      interval: {{ .Values.monitoring.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "gamekeeper.metadata" . | nindent 2 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- /* The chart's servers are never standalone, so the outage alert needs no exception. */}}
  {{- regexReplaceAll "\n *unless on \\(\\) \\(quorum_size.*" (.Files.Get "files/alerts.yml") ""
    | replace "cronjob=\"gamekeeper-backup\"" (printf "namespace=%q, cronjob=\"%s-backup\"" .Release.Namespace (include "gamekeeper.name" .))
    | replace "job=\"gamekeeper\"" (printf "job=%q" $job)
    | replace "{severity:" (printf "{namespace: %q, severity:" .Release.Namespace)
    | replace "26 * 3600" (printf "%v * 3600" .Values.backup.maxAgeHours)
    | replace "docs/operating/runbooks.md" .Values.monitoring.runbookUrl
    | fromYaml | toYaml | nindent 2 }}
{{- end }}
