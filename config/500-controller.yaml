apiVersion: apps/v1
kind: Deployment
metadata:
  name: sidestep-controller
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: controller}
spec:
  replicas: 2                           # one works, the other takes over within seconds
  selector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: controller}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9090"
        prometheus.io/path: /metrics
        # Prometheus and the API server are in no mesh: Istio must not want its TLS of them.
        traffic.sidecar.istio.io/excludeInboundPorts: "9090,9443"
        traffic.sidecar.istio.io/excludeOutboundPorts: "9090"   # no Service names the dispatchers' admin port
        sidecar.istio.io/nativeSidecar: "true"   # Istio's proxy starts first and ends last
    spec:
      serviceAccountName: sidestep-controller
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: controller
        image: ko://github.com/sidestep-dev/sidestep/cmd/controller
        args: [--store-replicas=1]
        ports:
        - {name: health, containerPort: 8081}
        - {name: metrics, containerPort: 9090}
        - {name: webhook, containerPort: 9443}
        env:
        - {name: SIDECAR_IMAGE, value: "ko://github.com/sidestep-dev/sidestep/cmd/sidecar"}
        readinessProbe:
          httpGet: {path: /readyz, port: health}
          periodSeconds: 2
        livenessProbe:
          httpGet: {path: /healthz, port: health}
          periodSeconds: 10
          failureThreshold: 6
        resources:
          requests: {cpu: 50m, memory: 64Mi}
          limits: {memory: 512Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: store, mountPath: /etc/sidestep/store, readOnly: true}
        - {name: secrets, mountPath: /run/sidestep}
      volumes:
      - name: secrets                   # those that config-sidestep names
        emptyDir: {medium: Memory, sizeLimit: 4Mi}
      - name: store                     # optional: it is the controller that fills it
        secret: {secretName: sidestep-store, optional: true}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sidestep-controller
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: controller}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: controller}
