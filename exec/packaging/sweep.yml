# Sweeps your system on Kubernetes 1.31 or later; see docs/exec/ci.md. Replace every `my-system:1` with
# your image, and give the volume a storage class that all nodes can write to.
#
#   kubectl apply -f sweep.yml -l step=sweep
#   kubectl wait --for=condition=Complete --timeout=24h job/sweep
#   kubectl apply -f sweep.yml -l step=report
#   kubectl wait --for=condition=Ready --timeout=10m pod/sweep-report
#   kubectl cp sweep-report:/sweep sweep
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: sweep
  labels: { step: sweep }
spec:
  accessModes: [ReadWriteMany]
  resources: { requests: { storage: 5Gi } }
---
apiVersion: batch/v1
kind: Job
metadata:
  name: sweep
  labels: { step: sweep }
spec:
  completionMode: Indexed
  completions: 4 # must equal the number of shards in --shard
  parallelism: 4
  backoffLimitPerIndex: 5
  # A terminating pod still holds the lock on its results file, so its replacement must wait.
  podReplacementPolicy: Failed
  # Evictions and preemptions do not count toward the limit on retries.
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{ type: DisruptionTarget, status: "True" }]
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      nodeSelector: { kubernetes.io/arch: amd64 }
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        # RuntimeDefault forbids the personality(2) call that disables address randomisation.
        seccompProfile: { type: Unconfined }
      containers:
        - name: sweep
          image: my-system:1
          command: [sim-ci, sweep]
          args:
            - --system=system.toml
            - --seeds=0..1000
            - --shard=$(JOB_COMPLETION_INDEX)/4
            - --jobs=1
            - --out=/sweep/results
            - --resume
          # Each of --jobs needs one CPU, and the memory of all processes and files of one run.
          resources:
            requests: { cpu: "1", memory: 2Gi }
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: sweep, mountPath: /sweep }]
      volumes: [{ name: sweep, persistentVolumeClaim: { claimName: sweep } }]
---
# Merges the shards into /sweep/report, and then stays up for an hour, because `kubectl cp` needs a
# running container.
apiVersion: v1
kind: Pod
metadata:
  name: sweep-report
  labels: { step: report }
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  nodeSelector: { kubernetes.io/arch: amd64 }
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    runAsGroup: 1000
    fsGroup: 1000
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: report
      image: my-system:1
      command: [sh, -c, "sim-ci merge /sweep/results /sweep/report; touch /tmp/merged; exec sleep 3600"]
      readinessProbe: { exec: { command: [test, -e, /tmp/merged] } }
      resources:
        requests: { cpu: 100m, memory: 512Mi }
      securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
      volumeMounts: [{ name: sweep, mountPath: /sweep }]
  volumes: [{ name: sweep, persistentVolumeClaim: { claimName: sweep } }]
