# Where dispatchers may connect to, as whoever writes a flow chooses its steps: see docs/administration/security.md. It
# needs a network that applies NetworkPolicies. Look through it, and then:
#
#     kubectl apply -f config/egress/dispatcher.yaml
#
# In Istio's ambient mode add the port 15008, and with Linkerd 4143, to the rules for channels, activators, the store and history.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sidestep-dispatcher-egress
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: dispatcher}
  policyTypes: [Egress]
  egress:
  # Steps, and gateways to them. Add namespaces that have none.
  - to:
    - namespaceSelector:
        matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-public, kube-node-lease, knative-eventing, knative-serving]}
  # Channels and Brokers, where events come in.
  - to: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: knative-eventing}}}]
    ports: [{port: 8080}, {port: 8443}]
  # Activators of Knative Services.
  - to: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: knative-serving}}}]
    ports: [{port: 8012}, {port: 8112}]
  # The store that comes with Sidestep.
  - to: [{podSelector: {matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: store}}}]
    ports: [{port: 4222}]
  # The pod of history.
  - to: [{podSelector: {matchLabels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: history}}}]
    ports: [{port: 7443}]
  # Steps outside the cluster, on public addresses. Add your broker, bucket, PostgreSQL and proxy, and the servers of
  # sources and sinks, if they are on private ones.
  - to:
    - ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8, 100.64.0.0/10, 127.0.0.0/8, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16]}
    - ipBlock: {cidr: "::/0", except: ["::1/128", "fc00::/7", "fe80::/10"]}
  # DNS, and the API server. With their addresses under "to" these rules allow nothing else.
  - ports: [{port: 53, protocol: UDP}, {port: 53}]
  - ports: [{port: 443}, {port: 6443}]
