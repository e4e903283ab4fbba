{{- /*
While `restore` is set, the StatefulSet has no pods, so a forgotten value cannot discard later writes.

Only the server that takes the backups imports one, because the backup volume may be unavailable in
the other servers' zones. It goes first, so that an interrupted restore never leaves all servers empty.
*/}}
{{- if .Values.restore }}
{{- $common := dict "root" . "script" "restore.sh" "cfg" (include "gamekeeper.offlineCfg" .) }}
{{- include "gamekeeper.job" (merge (dict
  "component" "verify" "hook" "pre-install,pre-upgrade" "args" (list "verify") "readsBackups" true
) $common) }}
{{- range until (int .Values.replicas) }}
{{- $imports := eq . (int $.Values.backup.ordinal) }}
{{- include "gamekeeper.job" (merge (dict
  "component" "restore" "ordinal" . "hook" "post-install,post-upgrade" "weight" (ternary 0 1 $imports)
  "args" (list (ternary "import" "clear" $imports)) "readsBackups" $imports
) $common) }}
{{- end }}
{{- end }}
