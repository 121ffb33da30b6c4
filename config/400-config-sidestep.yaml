# Settings; each key is optional. docs/reference/settings.md describes them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: config-sidestep
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
data:
  backend: embedded
  dispatchers: "{min: 2, max: 10}"      # the controller chooses the number: see docs/administration/capacity.md
---
# What of that is in effect, and where the logs and payloads are. The controller alone
# writes it, and fills it when it first starts.
apiVersion: v1
kind: ConfigMap
metadata:
  name: sidestep-state
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
