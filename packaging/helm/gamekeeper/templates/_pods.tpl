{{/* The parts that the pods of the servers and of the jobs have in common. */}}

{{/*
The files in /etc/gamekeeper are annotations of the pod, which the downward API mounts. A ConfigMap
would change under the pods that a rollout has not reached, and break their next container restart.
Both templates take a dictionary of file names and contents.
*/}}
{{- define "gamekeeper.fileAnnotations" -}}
{{- range $name, $text := . }}
gamekeeper/{{ $name }}: |
  {{- trim $text | nindent 2 }}
{{- end }}
{{- end }}

{{- define "gamekeeper.fileVolume" -}}
- name: config
  downwardAPI:
    items:
      {{- range $name, $_ := . }}
      - {path: {{ $name }}, fieldRef: {fieldPath: "metadata.annotations['gamekeeper/{{ $name }}']"}}
      {{- end }}
{{- end }}

{{/* Takes the root context and the name of the component. */}}
{{- define "gamekeeper.podLabels" -}}
{{- $root := first . -}}
{{- $own := set (include "gamekeeper.releaseLabels" $root | fromYaml) "app.kubernetes.io/component" (last .) -}}
{{ merge $own $root.Values.podLabels $root.Values.commonLabels | toJson }}
{{- end }}

{{- define "gamekeeper.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "gamekeeper.name" .) "default" .Values.serviceAccount.create) | quote }}
{{- end }}

{{- define "gamekeeper.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with concat .Values.image.pullSecrets (.Values.global.imagePullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - {{ ternary (dict "name" .) . (kindIs "string" .) | toJson }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Schedules a pod beside the named pod, because only pods on one node can share a ReadWriteOnce volume. */}}
{{- define "gamekeeper.beside" -}}
affinity:
  podAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {statefulset.kubernetes.io/pod-name: {{ . }}}
{{- end }}

{{- define "gamekeeper.container" -}}
{{- $repository := .Values.image.repository -}}
{{- with .Values.global.imageRegistry -}}
{{- $repository = printf "%s/%s" . (regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $repository "") -}}
{{- end -}}
image: "{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{ toJson .Values.securityContext }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "gamekeeper.env" -}}
- {name: FIRST_SERVER_ID, value: {{ quote .Values.firstServerId }}}
- {name: DATA_DIR, value: {{ include "gamekeeper.dataDir" . }}}
- {name: LOG_DIR, value: {{ include "gamekeeper.logDir" . }}}
{{- range .Values.extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The names of the Secrets by volume, as a JSON object. */}}
{{- define "gamekeeper.secrets" -}}
{{ dict "quorum-tls" .Values.tls.quorum.secretName "client-tls" .Values.tls.client.secretName "jaas" .Values.jaas.secretName | toJson }}
{{- end }}

{{- define "gamekeeper.configMounts" -}}
- {name: config, mountPath: /etc/gamekeeper, readOnly: true}
- {name: run, mountPath: /run/gamekeeper}
{{- range $volume, $secret := include "gamekeeper.secrets" . | fromJson }}
{{- if $secret }}
- {name: {{ $volume }}, mountPath: /secrets/{{ $volume }}, readOnly: true}
{{- end }}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "gamekeeper.configVolumes" -}}
- {name: run, emptyDir: {medium: Memory}}
{{- range $volume, $secret := include "gamekeeper.secrets" . | fromJson }}
{{- if $secret }}
- {name: {{ $volume }}, secret: {secretName: {{ quote $secret }}}}
{{- end }}
{{- end }}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}
