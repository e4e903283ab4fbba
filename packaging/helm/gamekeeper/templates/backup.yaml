{{- if .Values.backup.enabled }}
{{- $name := include "gamekeeper.name" . }}
{{- $pod := printf "%s-%d" $name (int .Values.backup.ordinal) }}
{{- $volumes := include "gamekeeper.volumes" . | fromJsonArray }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "gamekeeper.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  suspend: {{ .Values.maintenance }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 3600
      # Delete finished jobs, because their pods would block the deletion of the server's volume.
      ttlSecondsAfterFinished: 3600
      template:
        metadata:
          labels:
            {{- $labels := include "gamekeeper.releaseLabels" . | fromYaml }}
            {{- merge (dict "app.kubernetes.io/component" "backup") $labels .Values.podLabels | toYaml | nindent 12 }}
          annotations: {{ toJson .Values.podAnnotations }}
        spec:
          {{- include "gamekeeper.pod" . | nindent 10 }}
          restartPolicy: Never
          # Only pods on one node can share a ReadWriteOnce volume.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
          containers:
            - name: backup
              {{- include "gamekeeper.container" . | nindent 14 }}
              command: [bash, /etc/gamekeeper/backup.sh]
              env:
                - {name: SERVER_HOST, value: {{ $pod }}.{{ include "gamekeeper.domain" . }}}
                - {name: KEEP, value: {{ int .Values.backup.keep | quote }}}
              resources: {{ toJson .Values.backup.resources }}
              volumeMounts:
                {{- range $volumes }}
                - {name: {{ quote .name }}, mountPath: {{ .path }}, readOnly: true}
                {{- end }}
                - {name: config, mountPath: /etc/gamekeeper, readOnly: true}
                - {name: backup, mountPath: /backup}
          volumes:
            {{- range $volumes }}
            - name: {{ quote .name }}
              persistentVolumeClaim: {claimName: {{ .name }}-{{ $pod }}}
            {{- end }}
            - name: config
              configMap: {name: {{ $name }}}
            - name: backup
              persistentVolumeClaim: {claimName: {{ quote .Values.backup.claimName }}}
{{- end }}
