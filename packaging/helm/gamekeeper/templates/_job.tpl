{{/*
A Job that runs a script with the image, environment and Secrets of one server. The arguments are:

  root          the root context
  component     the value of the component label
  ordinal       the pod whose claims the job mounts; without it, the data directories are temporary
  isReadOnly    that pod is running, so the job must run beside it and change nothing
  readsBackups  mount the backup volume
  script, args  a script in files/, and its arguments
  cfg           the content of zoo.cfg
  hook, weight  when Helm runs the job
*/}}
{{- define "gamekeeper.job" }}
{{- $job := . }}
{{- $hasClaims := hasKey . "ordinal" }}
{{- with .root }}
{{- $name := include "gamekeeper.name" . }}
{{- $pod := printf "%s-%d" $name (int $job.ordinal) }}
{{- $volumes := include "gamekeeper.volumes" . | fromJsonArray }}
{{- $files := dict "zoo.cfg" $job.cfg "start.sh" (.Files.Get "files/start.sh") $job.script (.Files.Get (print "files/" $job.script)) }}
{{- $security := deepCopy .Values.podSecurityContext }}
{{- if and $job.isReadOnly $security.fsGroup }}
{{- /* With fsGroup, the kubelet could change the group of the running server's files. */}}
{{- $_ := set $security "supplementalGroups" (append ($security.supplementalGroups | default list) $security.fsGroup) }}
{{- $_ := unset $security "fsGroup" }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ ternary $pod $name $hasClaims }}-{{ $job.component }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "gamekeeper.labels" . | nindent 4 }}
    app.kubernetes.io/component: {{ $job.component }}
  {{- with $job.hook }}
  annotations:
    helm.sh/hook: {{ . }}
    helm.sh/hook-weight: {{ int $job.weight | quote }}
    helm.sh/hook-output-log-policy: hook-failed,hook-succeeded
    # A finished pod would block the deletion of the server's claims.
    helm.sh/hook-delete-policy: before-hook-creation{{ if $hasClaims }},hook-succeeded{{ end }}
  {{- end }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {{ include "gamekeeper.podLabels" (list . $job.component) }}
      annotations:
        {{- include "gamekeeper.fileAnnotations" $files | trim | nindent 8 }}
        {{- with merge (dict) .Values.jobs.podAnnotations .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "gamekeeper.pod" . | nindent 6 }}
      securityContext: {{ toJson $security }}
      {{- /* An account that the chart creates may not exist yet. */}}
      {{- $account := include "gamekeeper.serviceAccount" . }}
      {{- if or (not .Values.serviceAccount.create) (lookup "v1" "ServiceAccount" .Release.Namespace (trimAll "\"" $account)) }}
      serviceAccountName: {{ $account }}
      {{- end }}
      restartPolicy: Never
      {{- if $job.isReadOnly }}
      {{- include "gamekeeper.beside" $pod | nindent 6 }}
      {{- else if .Values.affinity.nodeAffinity }}
      affinity: {{ pick .Values.affinity "nodeAffinity" | toJson }}
      {{- end }}
      {{- with .Values.initContainers }}
      initContainers: {{ toJson . }}
      {{- end }}
      containers:
        - name: {{ $job.component }}
          {{- include "gamekeeper.container" . | nindent 10 }}
          command: {{ concat (list "bash" (print "/etc/gamekeeper/" $job.script)) ($job.args | default list) | toJson }}
          env:
            - {name: POD_NAME, value: {{ $pod }}}
            {{- if eq $job.component "restore" }}
            {{- /* A rollback deletes this ConfigMap, so that a job that is still pending cannot start. */}}
            - {name: BACKUP, valueFrom: {configMapKeyRef: {name: {{ $name }}-restore, key: revision-{{ .Release.Revision }}}}}
            {{- else }}
            - {name: BACKUP, value: {{ quote .Values.restore }}}
            {{- end }}
            {{- include "gamekeeper.env" . | nindent 12 }}
          resources: {{ toJson .Values.jobs.resources }}
          volumeMounts:
            {{- range $volumes }}
            - {name: "{{ if $hasClaims }}claim-{{ end }}{{ .name }}", mountPath: {{ .path }}, readOnly: {{ $job.isReadOnly | default false }}}
            {{- end }}
            {{- if $job.readsBackups }}
            - {name: backup, mountPath: /backup, readOnly: true}
            {{- end }}
            {{- include "gamekeeper.configMounts" . | nindent 12 }}
      volumes:
        {{- /* Init containers get temporary volumes in place of the server's. */}}
        {{- range $volumes }}
        - {name: {{ quote .name }}, emptyDir: {}}
        {{- if $hasClaims }}
        - {name: claim-{{ .name }}, persistentVolumeClaim: {claimName: {{ .name }}-{{ $pod }}}}
        {{- end }}
        {{- end }}
        {{- if $job.readsBackups }}
        - {name: backup, persistentVolumeClaim: {claimName: {{ quote .Values.backup.claimName }}}}
        {{- end }}
        {{- include "gamekeeper.fileVolume" $files | nindent 8 }}
        {{- include "gamekeeper.configVolumes" . | nindent 8 }}
{{- end }}
{{- end }}

{{/* A hook that runs after the jobs, and writes `data` to the ConfigMap with `suffix`. Without data, it deletes the ConfigMap. */}}
{{- define "gamekeeper.record" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "gamekeeper.name" .root }}-{{ .suffix }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels:
    {{- include "gamekeeper.labels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .hook }}
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation{{ if not .data }},hook-succeeded{{ end }}
data: {{ .data | default dict | toJson }}
{{- end }}

{{/* The revision of the restore for which the servers are stopped, or 0. */}}
{{- define "gamekeeper.begunRestore" -}}
{{ lookup "apps/v1" "StatefulSet" .Release.Namespace (include "gamekeeper.name" .) | dig "metadata" "annotations" "gamekeeper/restore" 0 }}
{{- end }}
