{{- $name := include "gamekeeper.name" . }}
{{- $volumes := include "gamekeeper.volumes" . | fromJsonArray }}
{{- $secrets := dict "quorum-tls" .Values.tls.quorum.secretName "client-tls" .Values.tls.client.secretName "jaas" .Values.jaas.secretName -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "gamekeeper.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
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
      labels:
        {{- merge (include "gamekeeper.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # A server reads zoo.cfg only when it starts, so a change must restart the pods.
        gamekeeper/config: {{ print (include "gamekeeper.zooCfg" .) (.Files.Get "files/start.sh") | sha256sum | quote }}
        # The next `helm upgrade` looks up these two annotations.
        gamekeeper/voters: {{ include "gamekeeper.voters" . | quote }}
        gamekeeper/bootstrap: {{ include "gamekeeper.bootstrap" . | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "gamekeeper.pod" . | nindent 6 }}
      {{- range $field := list "nodeSelector" "topologySpreadConstraints" "priorityClassName" "affinity" }}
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
          {{- if .Values.maintenance }}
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
            - name: FIRST_SERVER_ID
              value: {{ .Values.firstServerId | quote }}
            - name: DATA_DIR
              value: {{ include "gamekeeper.dataDir" . }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
            - {name: config, mountPath: /etc/gamekeeper, readOnly: true}
            - {name: run, mountPath: /run/gamekeeper}
            {{- range $volume, $secret := $secrets }}
            {{- if $secret }}
            - {name: {{ $volume }}, mountPath: /secrets/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: run
          emptyDir: {medium: Memory}
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}}
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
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
