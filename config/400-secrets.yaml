# Filled by the controller when it first starts: what is the same for everybody who
# installs a file is no secret. It renews them, too: docs/administration/security.md says how, and what to
# do about one that has leaked.
apiVersion: v1
kind: Secret
metadata:
  name: sidestep-store
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
---
apiVersion: v1
kind: Secret
metadata:
  name: sidestep-signing
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
---
# Signs which steps a sidecar may call. Dispatchers mount it; sidecars get the public
# half. "kubectl annotate secret sidestep-slip-key sidestep.dev/changed-" renews it in
# good order; to empty it takes all trust away from the former one.
apiVersion: v1
kind: Secret
metadata:
  name: sidestep-slip-key
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
---
apiVersion: v1
kind: Secret
metadata:
  name: sidestep-injector-tls
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
---
# The certificate by which dispatchers and the pod of history know each other.
apiVersion: v1
kind: Secret
metadata:
  name: sidestep-history
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
