{{- /* Makes the checks that the schema cannot express. This template renders nothing. */ -}}
{{- $name := include "gamekeeper.name" . }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,44}$" $name) }}
{{- fail (printf "the name %s must begin with a letter, and have no dots and at most 45 characters: set fullnameOverride" $name) }}
{{- end }}

{{- $managed := dict
  "dataDir" "use persistence.directory"
  "dataLogDir" "use persistence.log"
  "gamekeeper.bootstrap" "use the value `bootstrap`"
  "gamekeeper.takeover" "use the value `takeover`"
}}
{{- range list "server" "reconfigEnabled" "dynamicConfigFile" "standaloneEnabled" }}
{{- $_ := set $managed . "the values `replicas` and `voters` define the membership" }}
{{- end }}
{{- range list "clientPort" "clientPortAddress" "secureClientPort" "metricsProvider.className" "metricsProvider.httpPort" "metricsProvider.httpsPort" }}
{{- $_ := set $managed . "the Services and the probes depend on the chart's ports" }}
{{- end }}
{{- range $key, $_ := .Values.config }}
{{- with get $managed (regexReplaceAll "^server\\..*" (trimPrefix "zookeeper." $key) "server") }}
{{- fail (printf "config must not set %s: %s" $key .) }}
{{- end }}
{{- end }}

{{- if and .Values.backup.enabled (not .Values.backup.claimName) }}
{{- fail "backup.enabled needs backup.claimName: create a PersistentVolumeClaim for the backups" }}
{{- end }}
{{- if and .Values.backup.enabled (ge (int .Values.backup.ordinal) (int .Values.replicas)) }}
{{- fail "backup.ordinal must be less than replicas" }}
{{- end }}
{{- if and .Values.restore (not .Values.backup.claimName) }}
{{- fail "restore needs backup.claimName, the PersistentVolumeClaim that holds the backup" }}
{{- end }}
{{- if and .Values.restore (ge (int .Values.backup.ordinal) (int (include "gamekeeper.voters" .))) }}
{{- fail "restore needs a backup.ordinal whose pod is a voter" }}
{{- end }}
{{- if and .Values.restore .Values.takeover }}
{{- fail "restore replaces the data that was taken over: remove takeover" }}
{{- end }}
{{- if and .Values.checks.takeover (not .Values.takeover) }}
{{- fail "checks.takeover needs takeover=true" }}
{{- end }}
{{- if and .Values.monitoring.alerts (not .Values.monitoring.serviceMonitor) }}
{{- fail "monitoring.alerts needs monitoring.serviceMonitor, because the alerts select its job" }}
{{- end }}

{{- /*
The upgrade check runs without the servers' volumes, so it cannot notice values that no longer match
them. While no pod is ready, these values may change, so that a wrong installation can be corrected.
*/}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and .Release.IsUpgrade .Values.checks.upgrade (or (dig "status" "readyReplicas" 0 $live) (not (dig "spec" "replicas" 1 $live))) }}
{{- with dig "spec" "template" "metadata" "annotations" "gamekeeper/zoo.cfg" "" $live }}
{{- if not (contains (print (include "gamekeeper.domain" $) ":") .) }}
{{- fail "clusterDomain cannot change, because the servers reach each other in the current one" }}
{{- end }}
{{- end }}
{{- $sources := dict "FIRST_SERVER_ID" "firstServerId" "DATA_DIR" "persistence.directory" "LOG_DIR" "persistence.log" }}
{{- range $old := (first $live.spec.template.spec.containers).env }}
{{- range include "gamekeeper.env" $ | fromYamlArray }}
{{- if and (hasKey $sources .name) (eq .name $old.name) (ne .value $old.value) }}
{{- fail (printf "%s cannot change, because the servers' volumes use %s" (get $sources .name) $old.value) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
Kubernetes stops surplus pods before the ensemble can remove them, so the remaining pods must be a
majority of the current voters. During a rollout, those may be the voters of any pod's zoo.cfg.
`helm template` cannot look up pods, and so skips this check.
*/}}
{{- if and .Release.IsUpgrade (not .Values.maintenance) }}
{{- $voters := 0 }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if regexMatch (printf "^%s-[0-9]+$" $name) .metadata.name }}
{{- $voters = max $voters (dig "metadata" "annotations" "gamekeeper/voters" 0 .) }}
{{- end }}
{{- end }}
{{- if le (mul 2 .Values.replicas) (int64 $voters) }}
{{- fail (printf "replicas=%v would stop half or more of the %v voters, and leave no quorum. First upgrade with voters=%v and the current replicas, and wait for the rollout. Then reduce replicas" .Values.replicas $voters .Values.replicas) }}
{{- end }}
{{- end }}
