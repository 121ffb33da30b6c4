# The kind SidestepSource. The controller checks names and addresses, and lists their mistakes in a condition.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sidestepsources.messaging.sidestep.dev
  labels:
    app.kubernetes.io/name: sidestep
spec:
  group: messaging.sidestep.dev
  scope: Namespaced
  names:
    kind: SidestepSource
    listKind: SidestepSourceList
    plural: sidestepsources
    singular: sidestepsource
    categories: [all, knative, sources]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - {name: Sink, type: string, jsonPath: .spec.sink.ref.name}
    - {name: Group, type: string, jsonPath: .status.consumerGroup, priority: 1}
    - {name: Lag, type: integer, jsonPath: .status.lag}
    - {name: State, type: string, jsonPath: '.status.conditions[?(@.type=="Streaming")].reason'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
    - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message', priority: 1}
    schema:
      openAPIV3Schema:
        type: object
        description: Feeds a flow from Kafka topics or a JetStream stream.
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata:
            type: object
            properties:
              name: {type: string, maxLength: 63, pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'}
          spec:
            type: object
            required: [sink]
            x-kubernetes-validations:
            - rule: "has(self.bootstrapServers) != has(self.nats) && has(self.bootstrapServers) == has(self.topics)"
              message: want either bootstrapServers and topics, for Kafka, or nats
            - rule: "(has(self.consumerGroup) ? self.consumerGroup : '') == (has(oldSelf.consumerGroup) ? oldSelf.consumerGroup : '')"
              fieldPath: .consumerGroup
              message: cannot change, as another group would skip or repeat records; make a new source instead
            properties:
              bootstrapServers:
                type: array
                minItems: 1
                maxItems: 64
                items: {type: string, maxLength: 261}
                description: Kafka brokers, each as HOST:PORT. streams.allowedServers in config-sidestep must allow them, and the brokers that they advertise.
              auth:
                type: object
                description: The Secret with the login, in this namespace. It needs the label sidestep.dev/for-streams=true, and dispatchers need the right to get it.
                required: [secret]
                properties:
                  secret:
                    type: object
                    required: [ref]
                    properties:
                      ref:
                        type: object
                        required: [name]
                        properties:
                          name: {type: string, maxLength: 253, pattern: '^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$'}
              topics: {type: array, minItems: 1, maxItems: 64, items: {type: string, maxLength: 249}, description: The Kafka topics to read. They must exist.}
              nats:
                type: object
                description: The JetStream stream to read. It must exist.
                required: [url, stream]
                properties:
                  url: {type: string, maxLength: 4096, description: 'nats://HOST:PORT or tls://HOST:PORT, or several with commas between them.'}
                  stream: {type: string, maxLength: 249}
                  subjects: {type: array, maxItems: 64, items: {type: string, maxLength: 249}, description: 'Filters, such as orders.>. By default the whole stream is read.'}
              consumerGroup:
                type: string
                maxLength: 249
                description: The Kafka group or durable JetStream consumer. It cannot change. By default sidestep-source.NAMESPACE.NAME, on NATS with underscores for the dots.
              initialOffset: {type: string, enum: [earliest, latest], description: Where a new group starts. By default latest.}
              sink:
                type: object
                description: The flow that gets the records, in this namespace. Order and retries are settings of that flow.
                x-kubernetes-validations:
                - rule: >-
                    !has(self.uri) && has(self.ref) &&
                    self.ref.kind in ['Sequence', 'Parallel', 'Broker', 'Channel', 'SidestepChannel', 'SidestepWorkflow', 'SidestepSink']
                  message: want only a ref to a Sequence, Parallel, Broker, SidestepWorkflow, SidestepChannel or SidestepSink; to call a service, make it the step of a Sequence
                properties:
                  uri: {type: string, description: Not supported.}
                  ref:
                    type: object
                    required: [apiVersion, kind, name]
                    properties:
                      apiVersion: &name {type: string, maxLength: 253}
                      kind: *name
                      name: *name
                      namespace: *name
                      group: *name
                      address: *name
          status:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              observedGeneration: {type: integer, format: int64}
              conditions:
                type: array
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type: {type: string}
                    status: {type: string}
                    severity: {type: string}
                    lastTransitionTime: {type: string}
                    reason: {type: string}
                    message: {type: string}
              annotations:
                type: object
                x-kubernetes-preserve-unknown-fields: true
              sinkUri: {type: string}
              consumerGroup: {type: string, description: The group in use.}
              lag: {type: integer, format: int64, description: How many records the group is behind.}
              auth:
                type: object
                description: The account by which EventPolicies know the source, while authentication-oidc is on.
                properties:
                  serviceAccountName: {type: string}
                  serviceAccountNames: {type: array, items: {type: string}}
