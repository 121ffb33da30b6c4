# What Knative's own controllers, and users, may do with Sidestep's kinds. Each ClusterRole here
# but the two for authors is part of one that eventing, or Kubernetes, defines.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-addressable-resolver
  labels: {app.kubernetes.io/name: sidestep, duck.knative.dev/addressable: "true"}
rules:
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepchannels, sidestepchannels/status, sidestepworkflows, sidestepworkflows/status, sidestepsinks, sidestepsinks/status]
  verbs: [get, list, watch]
---
# Knative reads a source's status if an EventPolicy names the source.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-source-observer
  labels: {app.kubernetes.io/name: sidestep, duck.knative.dev/source: "true"}
rules:
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepsources]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-channelable-manipulator
  labels: {app.kubernetes.io/name: sidestep, duck.knative.dev/channelable: "true"}
rules:
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepchannels, sidestepchannels/status]
  verbs: [create, get, list, watch, update, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-subscriber
  labels: {app.kubernetes.io/name: sidestep, duck.knative.dev/crossnamespace-subscribable: "true"}
rules:
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepchannels]
  verbs: [knsubscribe]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-edit
  labels:
    app.kubernetes.io/name: sidestep
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepchannels]
  verbs: [create, update, patch, delete, deletecollection]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-view
  labels: {app.kubernetes.io/name: sidestep, rbac.authorization.k8s.io/aggregate-to-view: "true"}
rules:
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepchannels, sidestepworkflows, sidestepsources, sidestepsinks]
  verbs: [get, list, watch]
---
# A workflow chooses the method and headers of its calls and reads whole answers, from where the dispatchers are.
# So neither edit nor admin has this role: nobody has it until it is bound.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-workflow-author
  labels: {app.kubernetes.io/name: sidestep}
rules:
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepworkflows]
  verbs: [get, list, watch, create, update, patch, delete, deletecollection]
---
# A source or sink uses its namespace's logins, from where the dispatchers are. Nobody has this role either until it is bound.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-stream-author
  labels: {app.kubernetes.io/name: sidestep}
rules:
- apiGroups: [messaging.sidestep.dev]
  resources: [sidestepsources, sidestepsinks]
  verbs: [get, list, watch, create, update, patch, delete, deletecollection]
---
# For who uses "kubectl sidestep". It lets them connect to the pods of this namespace; what
# dispatchers show them and do for them is up to their rights in the namespace of a flow.
# Nobody has it until it is bound.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: sidestep-command
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [list]                         # which dispatchers there are
- apiGroups: [""]
  resources: [pods/portforward]
  verbs: [get, create]                  # over WebSockets, and over SPDY
