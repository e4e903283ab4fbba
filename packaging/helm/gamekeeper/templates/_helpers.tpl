{{- define "gamekeeper.name" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name -}}
{{- $default := ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (contains $chart .Release.Name) -}}
{{- .Values.fullnameOverride | default $default -}}
{{- end }}

{{/* The domain of the pods' host names. */}}
{{- define "gamekeeper.domain" -}}
{{ include "gamekeeper.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "gamekeeper.voters" -}}
{{ min .Values.replicas (.Values.voters | default .Values.replicas) }}
{{- end }}

{{/* Not empty if other pods can reach the plaintext client port. */}}
{{- define "gamekeeper.plaintext" -}}
{{ if or (not .Values.tls.client.secretName) .Values.tls.client.allowPlaintext }}true{{ end }}
{{- end }}

{{- define "gamekeeper.releaseLabels" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default .Chart.Name | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the servers, but not the pods of jobs. */}}
{{- define "gamekeeper.selector" -}}
{{ include "gamekeeper.releaseLabels" . }}
app.kubernetes.io/component: server
{{- end }}

{{- define "gamekeeper.labels" -}}
{{ include "gamekeeper.releaseLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- with omit .Values.commonLabels "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" "app.kubernetes.io/version" "app.kubernetes.io/managed-by" }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The metadata of a resource that has the release's name. It ends with the labels. */}}
{{- define "gamekeeper.metadata" -}}
name: {{ include "gamekeeper.name" . }}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "gamekeeper.labels" . | nindent 2 }}
{{- end }}

{{/* The persistent volumes of a server, as a JSON array. */}}
{{- define "gamekeeper.volumes" -}}
{{- $volumes := list (merge (dict "path" "/var/lib/gamekeeper") (omit .Values.persistence "log")) -}}
{{- if .Values.persistence.log.enabled -}}
{{- $volumes = append $volumes (merge (dict "path" "/datalog") .Values.persistence.log) -}}
{{- end -}}
{{ toJson $volumes }}
{{- end }}

{{- define "gamekeeper.dataDir" -}}
{{ clean (print "/var/lib/gamekeeper/" .Values.persistence.directory) }}
{{- end }}

{{- define "gamekeeper.logDir" -}}
{{ ternary (clean (print "/datalog/" .Values.persistence.log.directory)) (include "gamekeeper.dataDir" .) .Values.persistence.log.enabled }}
{{- end }}

{{- define "gamekeeper.directories" -}}
dataDir={{ include "gamekeeper.dataDir" . }}
{{- if .Values.persistence.log.enabled }}
dataLogDir={{ include "gamekeeper.logDir" . }}
{{- end }}
{{- end }}

{{/* The zoo.cfg for an export or an import. */}}
{{- define "gamekeeper.offlineCfg" -}}
{{ include "gamekeeper.directories" . }}
clientPort=2181
{{- end }}

{{/*
The value of gamekeeper.bootstrap. With `auto`, it is true at installation. An upgrade leaves it true
only if no pod is ready and the upgrade removes no pod, so that an upgrade can repair an installation
whose pods have never started. It is also true during a takeover, which needs a bootstrap. That is
safe, because servers in a takeover never bootstrap without data.
*/}}
{{- define "gamekeeper.bootstrap" -}}
{{- if kindIs "bool" .Values.bootstrap -}}
{{ .Values.bootstrap }}
{{- else -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "gamekeeper.name" .) -}}
{{- $wasAllowed := eq (dig "spec" "template" "metadata" "annotations" "gamekeeper/bootstrap" "" $live) "true" -}}
{{- $wasAsLarge := le (int (dig "spec" "replicas" 0 $live)) (int .Values.replicas) -}}
{{ or .Release.IsInstall .Values.takeover (and $wasAllowed $wasAsLarge (not (dig "status" "readyReplicas" 0 $live))) }}
{{- end -}}
{{- end }}

{{- define "gamekeeper.zooCfg" -}}
{{- $settings := dict
  "tickTime" 2000
  "4lw.commands.whitelist" "srvr,ruok,mntr,conf"
  "admin.enableServer" true
-}}
{{- if .Values.tls.quorum.secretName -}}
{{- /*
All pods share one certificate, so its names cannot identify a server. Checking the names of
connecting peers would deadlock a scale-up: the old pods would reject the new ones until they are
restarted, and Kubernetes restarts them only once the new pods are ready.
*/ -}}
{{- $settings = merge $settings (dict
  "sslQuorum" true
  "ssl.quorum.keyStore.location" "/run/gamekeeper/quorum-tls.pem"
  "ssl.quorum.trustStore.location" "/secrets/quorum-tls/ca.crt"
  "ssl.quorum.clientHostnameVerification" "false"
) -}}
{{- end -}}
{{- if .Values.tls.client.secretName -}}
{{- $settings = merge $settings (dict
  "secureClientPort" 2281
  "ssl.keyStore.location" "/run/gamekeeper/client-tls.pem"
  "ssl.clientAuth" .Values.tls.client.clientAuth
) -}}
{{- if ne .Values.tls.client.clientAuth "none" -}}
{{- $_ := set $settings "ssl.trustStore.location" "/secrets/client-tls/ca.crt" -}}
{{- end -}}
{{- end -}}
{{- if .Values.jaas.secretName -}}
{{- $_ := set $settings "java.security.auth.login.config" (print "/secrets/jaas/" .Values.jaas.key) -}}
{{- end -}}
{{- range $key, $value := .Values.config -}}
{{- /* Helm reads numbers as floats, and would print large ones with an exponent. */ -}}
{{- $_ := set $settings (trimPrefix "zookeeper." $key) (ternary (int64 $value) $value (kindIs "float64" $value)) -}}
{{- end -}}
{{- $plaintext := include "gamekeeper.plaintext" . -}}
{{ include "gamekeeper.directories" . }}
clientPort=2181
{{- if not $plaintext }}
clientPortAddress=127.0.0.1
{{- end }}
standaloneEnabled=false
metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
gamekeeper.bootstrap={{ include "gamekeeper.bootstrap" . }}
{{- if .Values.takeover }}
gamekeeper.takeover=true
{{- end }}
{{- range $key, $value := $settings }}
{{ $key }}={{ $value }}
{{- end }}
{{- range $ordinal := until (int .Values.replicas) }}
{{- $host := printf "%s-%d.%s" (include "gamekeeper.name" $) $ordinal (include "gamekeeper.domain" $) }}
{{- $role := ternary "participant" "observer" (lt $ordinal (int (include "gamekeeper.voters" $))) }}
server.{{ add $ordinal $.Values.firstServerId }}={{ $host }}:2888:3888:{{ $role }}{{ if $plaintext }};2181{{ end }}
{{- end }}
{{- end }}
