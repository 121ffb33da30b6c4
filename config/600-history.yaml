# The history of runs, in SQLite: see docs/administration/storage.md. It says no number of replicas: the controller scales it to 0
# while it has no volume, or config-sidestep names a PostgreSQL. Flows never wait for it.
apiVersion: v1
kind: ServiceAccount                    # without a role
metadata:
  name: sidestep-history
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Service
metadata:
  name: sidestep-history
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}
spec:
  selector: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}
  ports:
  - {name: clients, port: 7443, appProtocol: tcp}   # it has TLS of its own
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sidestep-history
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}
spec:
  serviceName: sidestep-history
  podManagementPolicy: Parallel         # a pending pod can be removed, too
  selector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}
  template:
    metadata:
      labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}
      annotations:
        sidecar.istio.io/nativeSidecar: "true"   # Istio's proxy starts first and ends last
    spec:
      serviceAccountName: sidestep-history
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532                  # to write to its volume; OpenShift assigns one: leave it out there
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: history
        image: ko://github.com/sidestep-dev/sidestep/cmd/dispatcher
        args: [history, --data=/data]
        ports:
        - {name: clients, containerPort: 7443}
        - {name: health, containerPort: 8081}
        readinessProbe:
          httpGet: {path: /healthz, port: health}
          periodSeconds: 2
          timeoutSeconds: 5
        livenessProbe:
          httpGet: {path: /healthz, port: health}
          periodSeconds: 10
          failureThreshold: 6
        env:
        - {name: GOMEMLIMIT, value: 400MiB}   # SQLite's memory is not in it
        - {name: TMPDIR, value: /data}        # for large sorts
        resources:
          requests: {cpu: 50m, memory: 64Mi}
          limits: {memory: 512Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: certificates, mountPath: /etc/sidestep/history, readOnly: true}
      volumes:
      - name: certificates
        secret: {secretName: sidestep-history, items: [{key: current, path: tls.pem}, {key: ca.crt, path: ca.crt}]}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 4Gi}}
---
# Only dispatchers, and the kubelet's probes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sidestep-history
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}
  policyTypes: [Ingress]
  ingress:
  - from:
    - podSelector:
        matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
    ports: [{port: 7443}]
