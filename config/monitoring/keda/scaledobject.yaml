# An example for KEDA: the step "caption" of the Sequence "greet" gets one more pod for each 100
# events that wait for it. "kubectl -n default get subscriptions" has the names of subscriptions.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: caption
  namespace: default
spec:
  scaleTargetRef: {name: caption}     # the Deployment
  minReplicaCount: 1                  # 0 needs sidestep.dev/max-in-flight-per-pod, or events use up attempts while no pod is there
  maxReplicaCount: 20
  cooldownPeriod: 60
  triggers:
  - type: prometheus
    metadata:
      serverAddress: http://prometheus-operated.monitoring:9090
      # All dispatchers tell the same lag: max, and not sum. Events in the queues of limit-by are no part of the lag.
      query: >-
        max(sidestep_subscription_lag_records{namespace="default",subscription="greet-kn-sequence-1"}) +
        (max(sidestep_subscription_waiting_runs{namespace="default",subscription="greet-kn-sequence-1",reason="limit"}) or vector(0))
      threshold: "100"
