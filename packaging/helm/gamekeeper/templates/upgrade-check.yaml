{{- /* An installation is not checked, because it has no pods to protect, and a parent chart's Secrets do not exist yet. */}}
{{- if .Values.checks.upgrade }}
{{- include "gamekeeper.job" (dict
  "root" . "component" "check" "hook" "pre-upgrade" "cfg" (include "gamekeeper.zooCfg" .)
  "script" "start.sh" "args" (list "gamekeeper" "check" "/etc/gamekeeper/zoo.cfg")
) }}
{{- end }}
