{{- /*
While `restore` is set, the StatefulSet has no pods. A restore is valid for one revision, so that
reused values cannot discard later writes, and the servers start again only once it has finished.

Only the server that takes the backups imports one, because the backup volume may be unavailable in
the other servers' zones. It goes first, so that an interrupted restore never leaves all servers empty.
*/}}
{{- $name := include "gamekeeper.name" . }}
{{- $claim := printf "%s-%s-%d" .Values.persistence.name $name (int .Values.backup.ordinal) }}
{{- $uid := dig "metadata" "uid" "" (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim) }}
{{- include "gamekeeper.record" (dict "root" . "suffix" "restore" "hook" "pre-rollback,pre-delete") }}
{{- include "gamekeeper.record" (dict "root" . "suffix" "restored" "hook" "pre-delete") }}
{{- if not .Values.restore }}
{{- $begun := int (include "gamekeeper.begunRestore" .) }}
{{- $finished := (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-restored")).data | default dict }}
{{- if and $begun (not .Values.maintenance) (or (gt $begun (int $finished.revision)) (ne $uid (toString $finished.claim))) }}
{{- fail (printf "the restore of revision %d has not finished, or %s has been replaced since: repeat the restore. If a rollback led here, roll back to a revision without `restore` instead" $begun $claim) }}
{{- end }}
{{- else }}
{{- if ne (int .Values.restoreRevision) .Release.Revision }}
{{- fail (printf "restore=%s discards all later writes: confirm it with restoreRevision=%d, or remove it" .Values.restore .Release.Revision) }}
{{- end }}
{{- /* A missing claim would leave a job pending, and a surplus one could bring the old ensemble back. */}}
{{- with (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
{{- $claims := list }}
{{- range . }}{{ $claims = append $claims .metadata.name }}{{ end }}
{{- range include "gamekeeper.volumes" $ | fromJsonArray }}
{{- $prefix := printf "%s-%s-" .name $name }}
{{- range until (int $.Values.replicas) }}
{{- if not (has (print $prefix .) $claims) }}
{{- fail (printf "restore needs the claim %s%d: create it, or first deploy all replicas with bootstrap=false" $prefix .) }}
{{- end }}
{{- end }}
{{- range $claims }}
{{- if and (hasPrefix $prefix .) (ge (int (trimPrefix $prefix .)) (int $.Values.replicas)) }}
{{- fail (printf "the claim %s belongs to no replica, and has data from before the restore, which may be the last copy: raise `replicas` so that the restore keeps that data aside, or save the data and delete the claim" .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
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
{{- include "gamekeeper.record" (dict
  "root" . "suffix" "restore" "hook" "pre-install,pre-upgrade" "data" (dict (print "revision-" .Release.Revision) .Values.restore)
) }}
{{- include "gamekeeper.record" (dict
  "root" . "suffix" "restored" "hook" "post-install,post-upgrade" "data" (dict "revision" (toString .Release.Revision) "claim" $uid)
) }}
{{- end }}
