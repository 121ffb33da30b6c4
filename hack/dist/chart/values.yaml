# The defaults give what the install file of this release has. It all goes into the namespace
# knative-eventing, where Knative Eventing is:
#   helm install sidestep sidestep-VERSION.tgz --namespace knative-eventing -f values.yaml

# Settings, by the keys of docs/reference/settings.md. Secrets that are named here may be read.
#   backend: nats
#   nats: {url: "nats://nats.example:4222", secret: sidestep-nats}
config:
  backend: embedded             # embedded | nats | kafka

# More Secrets in knative-eventing that may be read, such as those of single namespaces' brokers.
secrets: []

images:
  registry: REGISTRY
  tag: ""                       # default: the images of this release, by their digests
  pullPolicy: ""                # Always | IfNotPresent | Never
  pullSecrets: []               # names of Secrets in knative-eventing

controller:
  replicas: 2                   # one works, the other takes over within seconds
  resources: {}                 # what is said here takes the place of the default
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

dispatcher:
  minReplicas: 2
  maxReplicas: 10               # the controller chooses the number: docs/administration/capacity.md
  readPods: true                # to choose among a step's pods, and to use sidecars
  readIngresses: true           # to call Knative Services without their ingress' gateway
  readAutoscalers: false        # to call them without an activator, too
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# Keeps the logs for backend embedded, and large payloads unless config.claim-check has a store.
store:
  enabled: true
  replicas: 1                   # 1 | 3; to change this, size or storageClass later: docs/administration/storage.md
  size: 10Gi                    # of each volume
  storageClass: ""              # default: the cluster's
  fsGroup: 65532                # the group that may write to the volume; null on OpenShift, which assigns one
  resources: {}                 # limits.memory in Mi or Gi
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# Keeps the history of runs, unless config.run-history names a PostgreSQL. Without a volume history is off.
history:
  enabled: true
  size: 4Gi                     # from the installation on; 1Gi more than config.run-history.maxBytes, at least
  storageClass: ""              # default: the store's, from the installation on; store.fsGroup applies, too
  resources: {}                 # limits.memory in Mi or Gi
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# Puts the sidecar into pods that are labelled sidestep.dev/inject: "true".
injector:
  enabled: true

# Refuses the edit of a Sequence's or Parallel's kind of channel to or from SidestepChannel, which loses events: docs/start/moving.md.
admission:
  refuseChannelChanges: true

# The dispatchers' certificate, for Knative's transport-encryption. Needs cert-manager.
tls:
  enabled: false
  issuer: {kind: ClusterIssuer, name: knative-eventing-ca-issuer}
  clusterDomain: cluster.local

# See docs/administration/security.md.
mesh:
  istio: false                  # gives all of Sidestep's pods Istio's sidecar
  openPorts: false              # lets Istio's ambient mode and Linkerd through the NetworkPolicies

# What Prometheus' operator reads.
monitoring:
  enabled: false
  labels: {}                    # by which the operator finds them: {release: NAME} for kube-prometheus-stack
