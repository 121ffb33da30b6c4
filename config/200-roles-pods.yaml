# Which pods each step has, so that it is called at a free one. Without this file dispatchers read no
# Pods, and call each step by its address.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sidestep-dispatcher-pods
  labels: {app.kubernetes.io/name: sidestep}
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch]             # which have a sidecar; of the others the name alone is kept
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]             # which pods a Service selects, and where each listens
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: sidestep-dispatcher-pods
  labels: {app.kubernetes.io/name: sidestep}
subjects: [{kind: ServiceAccount, name: sidestep-dispatcher, namespace: knative-eventing}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sidestep-dispatcher-pods}
