# Values that enable every optional part of the Helm chart, for ci/steps/repository.sh.
replicas: 5
voters: 3
takeover: true
image: {pullSecrets: [registry]}
config: {maxClientCnxns: 0, jute.maxbuffer: 4000000}
persistence:
  storageClass: fast
  directory: data
  log: {enabled: true}
tls:
  quorum: {secretName: quorum}
  client: {secretName: clients, allowPlaintext: true}
jaas: {secretName: jaas}
networkPolicy:
  clients: [{podSelector: {matchLabels: {app: solr}}}]
  monitoring: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
monitoring: {serviceMonitor: true, alerts: true, labels: {release: prometheus}}
backup: {enabled: true, claimName: backups}
antiAffinity: required
nodeSelector: {disk: ssd}
tolerations: [{key: dedicated, operator: Exists}]
topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {team: storage}}}
priorityClassName: high
podAnnotations: {team: storage}
podLabels: {team: storage}
extraEnv: [{name: JVMFLAGS, valueFrom: {secretKeyRef: {name: super-user, key: flags}}}]
extraVolumes: [{name: keytab, secret: {secretName: keytab}}]
extraVolumeMounts: [{name: keytab, mountPath: /secrets/keytab, readOnly: true}]
checks: {takeover: true}
global: {imageRegistry: mirror.example, imagePullSecrets: [{name: mirror}]}
commonLabels: {owner: platform}
service: {type: LoadBalancer, nodePort: 32181, loadBalancerSourceRanges: [10.0.0.0/8], labels: {exposed: "true"}}
serviceAccount: {create: false, name: existing}
jobs: {podAnnotations: {sidecar.istio.io/inject: "false"}}
initContainers: [{name: prepare, image: busybox}]
extraContainers: [{name: agent, image: busybox}]
