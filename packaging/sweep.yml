# Runs a seed sweep in fifty pods of a Kubernetes cluster, with the image from packaging/Dockerfile.
# A pod that exits early is restarted and resumes. Set `image` to a reference that your nodes can
# pull, and give the volume a storage class that all nodes can write to.
#
#   kubectl apply -f packaging/sweep.yml -l step=sweep
#   kubectl wait --for=condition=complete --timeout=-1s job/sweep
#   kubectl apply -f packaging/sweep.yml -l step=report
#   kubectl wait --for=condition=complete --timeout=-1s job/sweep-report; kubectl logs job/sweep-report
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: sweep
  labels: { step: sweep }
spec:
  accessModes: [ReadWriteMany]
  resources: { requests: { storage: 10Gi } }
---
apiVersion: batch/v1
kind: Job
metadata:
  name: sweep
  labels: { step: sweep }
spec:
  completionMode: Indexed
  completions: 50
  parallelism: 50
  backoffLimitPerIndex: 10
  template:
    spec:
      restartPolicy: Never
      securityContext: { runAsUser: 1000, fsGroup: 1000 }
      containers:
        - name: sim
          image: gamekeeper
          # Exit codes 1 (violation) and 3 (inconclusive) are results of the sweep, so they must not
          # restart the pod. The report job summarises the results.
          command:
            - sh
            - -c
            - >-
              sim sweep --seeds 0..100000 --shard "$JOB_COMPLETION_INDEX/50" --out /sweep --resume ||
              case $? in 1|3) ;; *) exit 1 ;; esac
          resources: { requests: { cpu: "2", memory: 1Gi } }
          volumeMounts: [{ name: sweep, mountPath: /sweep }]
      volumes: [{ name: sweep, persistentVolumeClaim: { claimName: sweep } }]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: sweep-report
  labels: { step: report }
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: report
          image: gamekeeper
          command: [sh, -c, "report merge /sweep || [ $? -ne 2 ]"]
          volumeMounts: [{ name: sweep, mountPath: /sweep }]
      volumes: [{ name: sweep, persistentVolumeClaim: { claimName: sweep } }]
