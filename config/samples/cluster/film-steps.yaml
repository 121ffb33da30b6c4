# The steps of ../films.yaml on a cluster: see docs/start/first-sequence.md. "ko resolve -f" builds their image.
# Each step listens on PORT, which "sidestep colocate" changes when it puts them into one pod.
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: probe}
spec:
  selector: {matchLabels: {app: probe}}
  template:
    metadata: {labels: {app: probe}}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: probe
          image: ko://github.com/sidestep-dev/sidestep/config/samples/steps
          args: [--step, probe, --listen, ":$(PORT)"]
          env: [{name: PORT, value: "8080"}]
          ports: [{containerPort: 8080}]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: poster}
spec:
  selector: {matchLabels: {app: poster}}
  template:
    metadata: {labels: {app: poster}}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: poster
          image: ko://github.com/sidestep-dev/sidestep/config/samples/steps
          args: [--step, poster, --listen, ":$(PORT)"]
          env: [{name: PORT, value: "8080"}]
          ports: [{containerPort: 8080}]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: gallery}
spec:
  selector: {matchLabels: {app: gallery}}
  template:
    metadata: {labels: {app: gallery}}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: gallery
          image: ko://github.com/sidestep-dev/sidestep/config/samples/steps
          args: [--step, gallery, --listen, ":$(PORT)"]
          env: [{name: PORT, value: "8080"}]
          ports: [{containerPort: 8080}]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
