{{- if .Values.backup.enabled }}
{{- $name := include "gamekeeper.name" . }}
{{- $pod := printf "%s-%d" $name (int .Values.backup.ordinal) }}
{{- $volumes := include "gamekeeper.volumes" . | fromJsonArray }}
{{- $files := dict "export.cfg" (include "gamekeeper.offlineCfg" .) "backup.sh" (.Files.Get "files/backup.sh") }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "gamekeeper.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  suspend: {{ or .Values.maintenance (ne .Values.restore "") }}
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      labels:
        {{- include "gamekeeper.labels" . | nindent 8 }}
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 3600
      # Delete finished jobs, because their pods would block the deletion of the server's volume.
      ttlSecondsAfterFinished: 3600
      template:
        metadata:
          labels: {{ include "gamekeeper.podLabels" (list . "backup") }}
          annotations:
            {{- include "gamekeeper.fileAnnotations" $files | trim | nindent 12 }}
            {{- with merge (dict) .Values.jobs.podAnnotations .Values.podAnnotations }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        spec:
          {{- include "gamekeeper.pod" . | nindent 10 }}
          securityContext: {{ toJson .Values.podSecurityContext }}
          serviceAccountName: {{ include "gamekeeper.serviceAccount" . }}
          restartPolicy: Never
          {{- include "gamekeeper.beside" $pod | nindent 10 }}
          containers:
            - name: backup
              {{- include "gamekeeper.container" . | nindent 14 }}
              command: [bash, /etc/gamekeeper/backup.sh]
              env:
                - {name: SERVER_HOST, value: {{ $pod }}.{{ include "gamekeeper.domain" . }}}
                - {name: KEEP, value: {{ int .Values.backup.keep | quote }}}
              resources: {{ .Values.backup.resources | default .Values.jobs.resources | toJson }}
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
            {{- include "gamekeeper.fileVolume" $files | nindent 12 }}
            - name: backup
              persistentVolumeClaim: {claimName: {{ quote .Values.backup.claimName }}}
{{- end }}
