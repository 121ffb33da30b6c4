# What our own processes may do, and why.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-controller
  labels: {app.kubernetes.io/name: sidestep}
rules:
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepchannels]
  verbs: [get, list, watch, patch, create, delete]   # patch: the finalizer and the subscribable annotation; Brokers, Triggers, workflows, sources and sinks have channels of their own
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepworkflows, sidestepsources, sidestepsinks]
  verbs: [get, list, watch]
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepchannels/status, sidestepworkflows/status, sidestepsources/status, sidestepsinks/status]
  verbs: [patch]
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepchannels/finalizers, sidestepworkflows/finalizers, sidestepsources/finalizers, sidestepsinks/finalizers]
  verbs: [update]                       # to own their Services and channels, where that is checked
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, update]   # the channels' ExternalName Services; 300-admission.yaml lets it write no others but sidestep-sidecars
- apiGroups: [""]
  resources: [services]
  resourceNames: [sidestep-sidecars]
  verbs: [delete]                       # it tells Istio of sidecars, for as long as dispatchers are in the mesh
- apiGroups: [eventing.knative.dev]
  resources: [eventpolicies]
  verbs: [get, list, watch]
- apiGroups: [eventing.knative.dev]
  resources: [brokers, triggers]
  verbs: [get, list, watch]
- apiGroups: [eventing.knative.dev]
  resources: [brokers]
  verbs: [knsubscribe]                  # Knative's webhook asks for it when the status is written of a Trigger in another namespace
- apiGroups: [eventing.knative.dev]
  resources: [brokers/status, triggers/status]
  verbs: [patch]
- apiGroups: [eventing.knative.dev]
  resources: [brokers/finalizers, triggers/finalizers]
  verbs: [update]                       # to own their channels, where that is checked
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get, list, watch]             # the channels of a deleted one take no more events at once
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get, create]                  # OIDC: the identity of a Trigger, workflow or source
- apiGroups: [messaging.knative.dev]
  resources: [subscriptions]
  verbs: [get]                          # the format that they ask for, and the object that they refer to
- apiGroups: [flows.knative.dev, messaging.knative.dev]
  resources: [sequences, parallels, channels]
  verbs: [get, list, watch]             # what a channelTemplate asks for
- apiGroups: [events.k8s.io, ""]
  resources: [events]
  verbs: [create, patch]
# Sidecars trust dispatchers by a ConfigMap in their own namespace. Which objects may be
# created cannot be limited to a name; all else is.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [create]
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [sidestep-trust]
  verbs: [get, list, watch, update]     # keys are renewed
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [sidestep-injector]
  verbs: [get, patch]                   # its caBundle
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [list]                         # to say why the store does not start
# Its own end: what it needs is kept until it has let channels go.
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  resourceNames: [sidestepchannels.messaging.sidestep.dev]
  verbs: [get]                          # also to be the owner of ConfigMaps sidestep-trust
- apiGroups: [rbac.authorization.k8s.io]
  resources: [clusterroles, clusterrolebindings, roles, rolebindings]
  resourceNames: [sidestep-controller]
  verbs: [get, patch]
- apiGroups: [apps]
  resources: [deployments]
  resourceNames: [sidestep-controller]
  verbs: [get, patch]                   # its finalizer; 300-admission.yaml lets it change nothing of the spec
- apiGroups: [""]
  resources: [serviceaccounts]
  resourceNames: [sidestep-controller]
  verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: sidestep-controller
  labels: {app.kubernetes.io/name: sidestep}
subjects: [{kind: ServiceAccount, name: sidestep-controller, namespace: knative-eventing}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sidestep-controller}
---
# Sinks and subscribers may be of any addressable kind.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: sidestep-controller-resolver
  labels: {app.kubernetes.io/name: sidestep}
subjects: [{kind: ServiceAccount, name: sidestep-controller, namespace: knative-eventing}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: addressable-resolver}
---
# A Trigger may wait for the source that it was made with (knative.dev/dependency).
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: sidestep-controller-sources
  labels: {app.kubernetes.io/name: sidestep}
subjects: [{kind: ServiceAccount, name: sidestep-controller, namespace: knative-eventing}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: source-observer}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: sidestep-controller
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
rules:
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, list, watch]             # config-sidestep, config-features
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [sidestep-state]
  verbs: [update]                       # what of config-sidestep is in effect
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch]             # which dispatchers there are
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [sidestep-store, sidestep-history, sidestep-signing, sidestep-slip-key, sidestep-injector-tls]
  verbs: [get, update]                  # filled at its first start, and renewed
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [sidestep-dispatcher-server-tls]
  verbs: [get, list, watch]             # the CA in channels' addresses
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  resourceNames: [data-sidestep-store-0, data-sidestep-store-1, data-sidestep-store-2, data-sidestep-history-0]
  verbs: [get]                          # to say why the store does not start, or history is off
- apiGroups: [apps]
  resources: [statefulsets/scale]
  resourceNames: [sidestep-history]
  verbs: [get, update]                  # to 0 while it has no volume, or is not needed
# Leader election. Other controllers have leases here, too.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [sidestep-controller]
  verbs: [get, update]
# As many dispatchers as are needed, if config-sidestep has the key "dispatchers".
- apiGroups: [apps]
  resources: [deployments]
  resourceNames: [sidestep-dispatcher]
  verbs: [get]                          # how many there are to be, who said so, and whether a rollback was undone
- apiGroups: [apps]
  resources: [deployments/scale]
  resourceNames: [sidestep-dispatcher]
  verbs: [update]
- apiGroups: [autoscaling]
  resources: [horizontalpodautoscalers]
  verbs: [list]                         # where one scales them, the controller does not
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: sidestep-controller
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
subjects: [{kind: ServiceAccount, name: sidestep-controller, namespace: knative-eventing}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sidestep-controller}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-dispatcher
  labels: {app.kubernetes.io/name: sidestep}
rules:
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepchannels]
  verbs: [get, list, watch]
- apiGroups: [eventing.knative.dev]
  resources: [eventpolicies]
  verbs: [get, list, watch]             # to admit events by them
- apiGroups: [eventing.knative.dev]
  resources: [eventtypes]
  verbs: [list, create]                 # while eventtype-auto-create is on, up to 100 for each Broker and channel
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch]             # what they say of their steps: who takes payloads by reference
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]                # what failed for good, told on the channel or the Broker
# Who may see at /debug/ what events say: whose token it is, and what they may read.
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
- apiGroups: [authorization.k8s.io]
  resources: [subjectaccessreviews]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: sidestep-dispatcher
  labels: {app.kubernetes.io/name: sidestep}
subjects: [{kind: ServiceAccount, name: sidestep-dispatcher, namespace: knative-eventing}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sidestep-dispatcher}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: sidestep-dispatcher
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
rules:
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, list, watch]             # sidestep-state, config-features, config-observability, trust bundles
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [sidestep-dispatcher-server-tls]
  verbs: [get, list, watch]             # its own certificate, renewed while it runs
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [request-reply-keys]
  verbs: [get, list, watch]             # the Triggers of Knative's RequestReply verify replies with these keys
# Which dispatcher sends events to steps with a limit. What may be created cannot be limited to
# names; all else is.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [sidestep-limits-0, sidestep-limits-1, sidestep-limits-2, sidestep-limits-3, sidestep-limits-4, sidestep-limits-5, sidestep-limits-6, sidestep-limits-7]
  verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: sidestep-dispatcher
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
subjects: [{kind: ServiceAccount, name: sidestep-dispatcher, namespace: knative-eventing}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sidestep-dispatcher}
---
# The Secrets that config-sidestep may name: of the broker, the store of payloads, and PostgreSQL.
# Add yours, or give yours these names.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: sidestep-secrets
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
rules:
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [sidestep-nats, sidestep-kafka, sidestep-kafka-tls, sidestep-claims, sidestep-postgres]
  verbs: [get]                          # by name, every 10 s: to watch them would be to list them
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: sidestep-secrets
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
subjects:
- {kind: ServiceAccount, name: sidestep-controller, namespace: knative-eventing}
- {kind: ServiceAccount, name: sidestep-dispatcher, namespace: knative-eventing}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sidestep-secrets}
