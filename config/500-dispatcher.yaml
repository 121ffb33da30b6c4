# Stateless: the controller scales it. It says no number of replicas, so that to apply this file again
# changes none.
apiVersion: v1
kind: Service
metadata:
  name: sidestep-dispatcher
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
spec:
  selector: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
  ports:
  - {name: http, port: 80, targetPort: http}
  - {name: https, port: 443, targetPort: https}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: sidestep-dispatcher
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
spec:
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
  template:
    metadata:
      labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9090"
        prometheus.io/path: /metrics
        traffic.sidecar.istio.io/excludeInboundPorts: "9090"
        prometheus.istio.io/merge-metrics: "false"   # Prometheus would be sent to a port that the NetworkPolicy blocks
        sidecar.istio.io/nativeSidecar: "true"   # Istio's proxy starts first and ends last
    spec:
      serviceAccountName: sidestep-dispatcher
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60 # more than --linger and --drain together
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
      containers:
      - name: dispatcher
        image: ko://github.com/sidestep-dev/sidestep/cmd/dispatcher
        args: [run, --pod=$(POD_NAME), --store-replicas=1]
        ports:
        - {name: http, containerPort: 8080}
        - {name: https, containerPort: 8443}
        - {name: admin, containerPort: 9090}
        startupProbe:
          httpGet: {path: /healthz, port: admin}
          periodSeconds: 2
          failureThreshold: 43200       # a day: it waits for its store, which may have much to read
        readinessProbe:
          httpGet: {path: /readyz, port: admin}
          periodSeconds: 2
          failureThreshold: 2
        livenessProbe:
          httpGet: {path: /healthz, port: admin}
          periodSeconds: 10
          failureThreshold: 6
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: GOMEMLIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory}}}
        resources:
          requests: {cpu: 100m, memory: 128Mi}
          limits: {memory: 1Gi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: signing, mountPath: /etc/sidestep/signing, readOnly: true}
        - {name: store, mountPath: /etc/sidestep/store, readOnly: true}
        - {name: secrets, mountPath: /run/sidestep}
        - {name: spool, mountPath: /var/spool/sidestep}
        - {name: slip-key, mountPath: /etc/sidestep/slip-key, readOnly: true}
        - {name: history, mountPath: /etc/sidestep/history, readOnly: true}
      volumes:
      - name: secrets                   # those that config-sidestep names
        emptyDir: {medium: Memory, sizeLimit: 4Mi}
      - name: spool                     # large data on its way to a step; dispatch.diskBudget limits it
        emptyDir: {}
      - name: signing
        secret: {secretName: sidestep-signing, items: [{key: key, path: key}, {key: keys, path: keys}]}
      - name: store
        secret: {secretName: sidestep-store, items: [{key: password, path: password}, {key: ca.crt, path: ca.crt}, {key: tls, path: tls}]}
      - name: slip-key
        secret: {secretName: sidestep-slip-key, items: [{key: current, path: current}]}
      - name: history
        secret: {secretName: sidestep-history, items: [{key: current, path: tls.pem}, {key: ca.crt, path: ca.crt}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sidestep-dispatcher
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
---
# Events come from anywhere; what the admin server tells is for the controller, and
# for whoever scrapes metrics from this namespace.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sidestep-dispatcher
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: 8080}, {port: 8443}]
  - from: [{podSelector: {}}, {namespaceSelector: {matchLabels: {sidestep.dev/metrics: "true"}}}]
    ports: [{port: 9090}]
