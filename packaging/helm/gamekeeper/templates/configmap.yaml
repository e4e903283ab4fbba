apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "gamekeeper.metadata" . | nindent 2 }}
data:
  zoo.cfg: |
    {{- include "gamekeeper.zooCfg" . | nindent 4 }}
  start.sh: |
    {{- .Files.Get "files/start.sh" | trim | nindent 4 }}
  {{- if .Values.backup.enabled }}
  export.cfg: |
    {{- include "gamekeeper.directories" . | nindent 4 }}
    clientPort=2181
  backup.sh: |
    {{- .Files.Get "files/backup.sh" | trim | nindent 4 }}
  {{- end }}
