# The kind SidestepSink. The controller checks names and addresses, and lists their mistakes in a condition.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sidestepsinks.messaging.sidestep.dev
  labels:
    app.kubernetes.io/name: sidestep
    duck.knative.dev/addressable: "true"
spec:
  group: messaging.sidestep.dev
  scope: Namespaced
  names:
    kind: SidestepSink
    listKind: SidestepSinkList
    plural: sidestepsinks
    singular: sidestepsink
    categories: [all, knative, sink]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - {name: URL, type: string, jsonPath: .status.address.url}
    - {name: State, type: string, jsonPath: '.status.conditions[?(@.type=="Streaming")].reason'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
    - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message', priority: 1}
    schema:
      openAPIV3Schema:
        type: object
        description: Writes the events that it gets to a Kafka topic or a JetStream subject.
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata:
            type: object
            properties:
              name: {type: string, maxLength: 63, pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'}   # it is part of a host name
          spec:
            type: object
            x-kubernetes-validations:
            - rule: "has(self.bootstrapServers) != has(self.nats) && has(self.bootstrapServers) == has(self.topic)"
              message: want either bootstrapServers and topic, for Kafka, or nats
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
              topic: {type: string, maxLength: 249, description: The Kafka topic to write to. It must exist.}
              nats:
                type: object
                description: The subject to write to. A JetStream stream must store it.
                required: [url, subject]
                properties:
                  url: {type: string, maxLength: 4096, description: 'nats://HOST:PORT or tls://HOST:PORT, or several with commas between them.'}
                  subject: {type: string, maxLength: 249}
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
              address: &address
                type: object
                properties:
                  name: {type: string}
                  url: {type: string}
                  CACerts: {type: string}
                  audience: {type: string}
              addresses:
                type: array
                items: *address
              policies:
                type: array
                items:
                  type: object
                  properties:
                    apiVersion: {type: string}
                    name: {type: string}
