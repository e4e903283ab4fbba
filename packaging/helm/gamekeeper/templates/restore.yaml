{{- /*
While `restore` is set, the StatefulSet has no pods. A restore is valid for one revision, so that
reused values cannot discard later writes, and the servers start again only once it has finished.

Only the server that takes the backups imports one, because the backup volume may be unavailable in
the other servers' zones. It goes first, so that an interrupted restore never leaves all servers empty.
*/}}
{{- $name := include "gamekeeper.name" . }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if not .Values.restore }}
{{- $begun := dig "metadata" "annotations" "gamekeeper/restore" 0 $live }}
{{- $finished := dig "data" "revision" 0 (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-restored")) }}
{{- if gt (int $begun) (int $finished) }}
{{- fail (printf "the restore of revision %s has not finished: repeat it" $begun) }}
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
{{- fail (printf "the claim %s belongs to no replica, and has data from before the restore: delete it first" .) }}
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
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-restore
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "gamekeeper.labels" . | nindent 4 }}
data: {revision-{{ .Release.Revision }}: {{ quote .Values.restore }}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-restored
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "gamekeeper.labels" . | nindent 4 }}
  annotations: {helm.sh/hook: "post-install,post-upgrade", helm.sh/hook-weight: "2"}
  {{- with $live }}
  ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: {{ $name }}, uid: {{ quote .metadata.uid }}}]
  {{- end }}
data: {revision: {{ quote .Release.Revision }}}
{{- end }}
