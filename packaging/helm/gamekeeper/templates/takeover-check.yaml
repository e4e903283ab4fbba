{{- if .Values.checks.takeover }}
{{- range until (int .Values.replicas) }}
{{- include "gamekeeper.job" (dict
  "root" $ "component" "takeover-check" "ordinal" . "isReadOnly" true
  "cfg" (include "gamekeeper.zooCfg" $) "script" "takeover-check.sh"
) }}
{{- end }}
{{- end }}
