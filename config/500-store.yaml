# The store that comes with Sidestep, for backend embedded. One replica or three
# (docs/administration/storage.md); with three, --peers names all of them, and
# --store-replicas of controller and dispatchers is 3: STORE=3 hack/release.
apiVersion: v1
kind: Service
metadata:
  name: sidestep-store
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
  annotations: {config.linkerd.io/opaque-ports: "4222,6222"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true        # its peers, to begin with
  selector: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
  ports:
  - {name: clients, port: 4222, appProtocol: tcp}   # the server speaks first: no mesh may guess
  - {name: peers, port: 6222, appProtocol: tcp}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sidestep-store
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
spec:
  serviceName: sidestep-store
  replicas: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
  template:
    metadata:
      labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
      annotations:
        config.linkerd.io/opaque-ports: "4222,6222"
        sidecar.istio.io/nativeSidecar: "true"   # Istio's proxy starts first and ends last
    spec:
      serviceAccountName: sidestep-store
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532                  # to write to its volume; OpenShift assigns one: leave it out there
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Three are on three machines, if there are as many.
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
      containers:
      - name: store
        image: ko://github.com/sidestep-dev/sidestep/cmd/dispatcher
        args: [store, --data=/data]
        ports:
        - {name: clients, containerPort: 4222}
        - {name: peers, containerPort: 6222}
        - {name: monitor, containerPort: 8222}
        startupProbe:
          httpGet: {path: /healthz, port: monitor}
          periodSeconds: 1
          failureThreshold: 3600        # it reads its log, and to be killed for that would have it begin anew
        readinessProbe:
          httpGet: {path: /healthz, port: monitor}
          periodSeconds: 5
        livenessProbe:
          httpGet: {path: "/healthz?js-server-only=true", port: monitor}
          periodSeconds: 10
          failureThreshold: 6
        env:
        - {name: GOMEMLIMIT, value: 1600MiB}   # bounds what payloads leave behind; less than the limit
        resources:
          requests: {cpu: 100m, memory: 256Mi}
          limits: {memory: 2Gi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: keys, mountPath: /etc/sidestep/store, readOnly: true}
      volumes:
      - name: keys
        projected:
          sources:
          - secret: {name: sidestep-store, items: [{key: password, path: password}]}
          - secret:                     # an upgrade does not wait for them: they come while it runs
              name: sidestep-store
              optional: true
              items: [{key: current, path: tls.pem}, {key: ca.crt, path: ca.crt}, {key: tls, path: tls}]
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 10Gi}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sidestep-store
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
---
# Only those who use it, and the kubelet's probes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sidestep-store
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
  policyTypes: [Ingress]
  ingress:
  - from:
    - podSelector:
        matchExpressions:
        - {key: app.kubernetes.io/name, operator: In, values: [sidestep]}
        - {key: app.kubernetes.io/component, operator: In, values: [dispatcher, controller]}
    ports: [{port: 4222}]
  - from:
    - podSelector:
        matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
    ports: [{port: 6222}]
