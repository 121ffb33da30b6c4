# Opens the ports on which Istio's ambient mode (15008) and Linkerd (4143) bring all traffic to a pod, and lets in the
# kubelet's probes, which ambient mode gives addresses of its own. Istio's sidecars need none of this.
# A NetworkPolicy does not see the port within these tunnels: limit the dispatchers' 9090 by a policy of the mesh.
#
#     kubectl apply -f config/mesh/ports.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sidestep-dispatcher-mesh
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: 15008}, {port: 4143}]
  - from: [{ipBlock: {cidr: 169.254.7.127/32}}, {ipBlock: {cidr: "fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128"}}]
    ports: [{port: 9090}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sidestep-store-mesh
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}
  policyTypes: [Ingress]
  ingress:
  - from: [{podSelector: {matchLabels: {app.kubernetes.io/name: sidestep}}}]
    ports: [{port: 15008}, {port: 4143}]
  - from: [{ipBlock: {cidr: 169.254.7.127/32}}, {ipBlock: {cidr: "fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128"}}]
    ports: [{port: 8222}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sidestep-history-mesh
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}
  policyTypes: [Ingress]
  ingress:
  - from: [{podSelector: {matchLabels: {app.kubernetes.io/name: sidestep}}}]
    ports: [{port: 15008}, {port: 4143}]
  - from: [{ipBlock: {cidr: 169.254.7.127/32}}, {ipBlock: {cidr: "fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128"}}]
    ports: [{port: 8081}]
