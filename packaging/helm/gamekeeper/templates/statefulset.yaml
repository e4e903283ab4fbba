{{- $name := include "gamekeeper.name" . }}
{{- $volumes := include "gamekeeper.volumes" . | fromJsonArray }}
{{- $files := dict "zoo.cfg" (include "gamekeeper.zooCfg" .) "start.sh" (.Files.Get "files/start.sh") -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "gamekeeper.metadata" . | nindent 2 }}
  annotations: {gamekeeper/restore: "{{ if .Values.restore }}{{ .Release.Revision }}{{ else if .Values.maintenance }}{{ include "gamekeeper.begunRestore" . }}{{ else }}0{{ end }}"}
spec:
  replicas: {{ if .Values.restore }}0{{ else }}{{ .Values.replicas }}{{ end }}
  serviceName: {{ $name }}-headless
  # No server is ready without a quorum, so a pod must not wait for the previous one.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  updateStrategy:
    type: RollingUpdate
    # Without an explicit partition, Kubernetes may recreate a pod from the old template.
    rollingUpdate: {partition: 0}
  selector:
    matchLabels:
      {{- include "gamekeeper.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{ include "gamekeeper.podLabels" (list . "server") }}
      annotations:
        {{- include "gamekeeper.fileAnnotations" $files | trim | nindent 8 }}
        # The next `helm upgrade` looks up these two annotations.
        gamekeeper/voters: {{ include "gamekeeper.voters" . | quote }}
        gamekeeper/bootstrap: {{ include "gamekeeper.bootstrap" . | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "gamekeeper.pod" . | nindent 6 }}
      securityContext: {{ toJson .Values.podSecurityContext }}
      serviceAccountName: {{ include "gamekeeper.serviceAccount" . }}
      {{- range $field := list "initContainers" "topologySpreadConstraints" "affinity" }}
      {{- with get $.Values $field }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- if not .Values.affinity }}
      {{- $servers := dict "matchLabels" (include "gamekeeper.selector" . | fromYaml) | toJson }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {{ $servers }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector: {{ $servers }}
            {{- end }}
      {{- end }}
      containers:
        - name: gamekeeper
          {{- include "gamekeeper.container" . | nindent 10 }}
          command: [sh, /etc/gamekeeper/start.sh]
          {{- if .Values.restore }}
          # After `kubectl scale`, a server would accept writes that the next upgrade discards.
          args: [sh, -c, "echo 'to start the servers, upgrade without the value restore'; exit 2"]
          {{- else if .Values.maintenance }}
          args: [sh, -c, "trap exit TERM; sleep infinity & wait"]
          {{- else }}
          args: [gamekeeper, --log-level, {{ .Values.logLevel }}, /etc/gamekeeper/zoo.cfg]
          # The probes use the metrics port, which stays closed while a takeover imports data.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 900
          # A restart does not help a server without a quorum, so this probe ignores the quorum.
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- include "gamekeeper.env" . | nindent 12 }}
          ports:
            - {name: client, containerPort: 2181}
            {{- if .Values.tls.client.secretName }}
            - {name: client-tls, containerPort: 2281}
            {{- end }}
            - {name: quorum, containerPort: 2888}
            - {name: metrics, containerPort: 7000}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- range $volumes }}
            - {name: {{ quote .name }}, mountPath: {{ .path }}}
            {{- end }}
            {{- include "gamekeeper.configMounts" . | nindent 12 }}
        {{- range .Values.extraContainers }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        {{- include "gamekeeper.fileVolume" $files | nindent 8 }}
        {{- include "gamekeeper.configVolumes" . | nindent 8 }}
  volumeClaimTemplates:
    {{- range $volumes }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ quote .name }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .size }}}
    {{- end }}
