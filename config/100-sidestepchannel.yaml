# The kind SidestepChannel. What users write is checked here; what the
# subscription controller writes is tolerated, since a newer one may write more.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sidestepchannels.messaging.sidestep.dev
  labels:
    app.kubernetes.io/name: sidestep
    messaging.knative.dev/subscribable: "true"
    duck.knative.dev/addressable: "true"
spec:
  group: messaging.sidestep.dev
  scope: Namespaced
  names:
    kind: SidestepChannel
    listKind: SidestepChannelList
    plural: sidestepchannels
    singular: sidestepchannel
    shortNames: [ssc]
    categories: [all, knative, messaging, channel]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - {name: URL, type: string, jsonPath: .status.address.url}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
    - {name: Backend, type: string, jsonPath: .status.backend}
    - {name: Lag, type: integer, jsonPath: .status.lag, description: records that the slowest subscription has yet to settle}
    - {name: Oldest, type: date, jsonPath: .status.oldestUnsettled, description: age of the oldest unsettled record}
    - {name: Partitions, type: integer, jsonPath: .status.place.partitions, priority: 1, description: 'of the log, if there are several'}
    schema:
      openAPIV3Schema:
        type: object
        description: A channel that stores an event once, where it enters, and runs the steps of a flow from there.
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            default: {ordering: Unordered}
            x-kubernetes-validations:
            - rule: "self.ordering == oldSelf.ordering"
              fieldPath: .ordering
              message: cannot change while the channel exists; delete the channel, wait until it is drained, and make it anew
            - rule: "self.ordering != 'PerKey' || (has(self.partitions) ? self.partitions : 0) == (has(oldSelf.partitions) ? oldSelf.partitions : 0)"
              fieldPath: .partitions
              message: cannot change on a PerKey channel, as events of one key would overtake each other; send new events to another channel with as many partitions, and delete this one
            - rule: "!has(self.partitions) || !has(oldSelf.partitions) || self.partitions >= oldSelf.partitions"
              fieldPath: .partitions
              message: cannot become fewer, as what is in them has to be delivered
            - rule: "self.ordering != 'PerKey' || !has(self.join)"
              fieldPath: .join
              message: "joined events go on when they are complete, in no order: leave out the join or the ordering PerKey"
            properties:
              ordering:
                type: string
                enum: [Unordered, PerKey]
                default: Unordered
                description: PerKey delivers the events of one partitionkey one after the other, in the order of the log. Fixed when the channel is made.
              shortCircuit:
                type: string
                enum: [Colocated, Always, Never]
                description: When a step may hand its answer to this channel's subscriber past the log. By default what dispatch.shortCircuit in config-sidestep says, or else status.defaultShortCircuit.
              keepDeadLetters:
                type: string
                maxLength: 32
                pattern: '^([0-9]+(\.[0-9]+)?(ms|s|m|h))+$'
                description: How long events are kept that failed for good and have no dead letter sink, such as 72h. 0s drops them. By default what dead-letters.keep in config-sidestep says.
              retain:
                type: string
                maxLength: 32
                pattern: '^([0-9]+(\.[0-9]+)?(ms|s|m|h))+$'
                description: How long events are kept that were delivered, such as 24h, so that "kubectl sidestep replay" can send them again. By default they are not.
              maxBacklog:
                type: integer
                format: int64
                minimum: 1
                description: How many events the slowest subscription may have left before the channel takes no more, and senders are answered 503. By default what dispatch.maxBacklog in config-sidestep says, or else any number.
              awaitFlows:
                type: boolean
                description: A step that is a Sequence, a Parallel with a join, or a channel answers like any other step. By default an event that such a step has taken goes no further.
              deduplicate:
                type: string
                maxLength: 32
                pattern: '^([0-9]+(\.[0-9]+)?(ms|s|m|h))+$'
                description: How long posts with one source and id are one run, such as 24h. It holds where a run enters, and needs a payload store. By default each post is a run.
                x-kubernetes-validations:
                - rule: "duration(self) >= duration('1s') && duration(self) <= duration('168h')"
                  message: want 1s to 168h (a week)
              history:
                type: object
                description: Has the runs that begin in this channel remembered, for "kubectl sidestep why" and "runs". By default only those of workflows are.
                properties:
                  keep:
                    type: string
                    maxLength: 32
                    pattern: '^([0-9]+(\.[0-9]+)?(ms|s|m|h))+$'
                    description: How long a run is remembered after its end, by default 168h. 0s turns history off.
                  data:
                    type: boolean
                    description: Also remember the input, the output, what each call got and gave, and the details of errors.
                  labels:
                    type: array
                    maxItems: 8
                    x-kubernetes-list-type: set
                    description: Attributes of the entering event by which a run can be found.
                    items:
                      type: string
                      maxLength: 32
                      pattern: '^[a-z0-9]+$'
              answers:
                type: boolean
                description: "Whether a sender gets the flow's answer and errors by Prefer: wait, a token, or awaitFlows. By default what dispatch.answers in config-sidestep says, or else true."
              carry:
                type: array
                maxItems: 12
                x-kubernetes-list-type: set
                description: Attributes that the answer of each step inherits from the event that the step got, unless the answer has its own. With data, each step gets origindataref, a link to the data of the event that entered, if that data is in the payload store.
                items:
                  type: string
                  maxLength: 32
                  pattern: '^[a-z0-9]+$'
                  x-kubernetes-validations:
                  - rule: "!(self in ['specversion', 'id', 'source', 'type', 'time', 'datacontenttype', 'datacontentencoding', 'dataschema', 'schemaurl', 'dataref', 'origindataref', 'deliverat', 'deliverafter'])"
                    message: "belongs to a single event: want subject, an extension attribute, or data"
              join:
                type: object
                description: In the channelTemplate of a Parallel, sends the answers of all branches to its reply as one event.
                required: [within]
                properties:
                  within:
                    type: string
                    maxLength: 32
                    pattern: '^([0-9]+(\.[0-9]+)?(ms|s|m|h))+$'
                    description: How long the branches have, from when an event has entered, such as 24h.
                    x-kubernetes-validations:
                    - rule: "duration(self) >= duration('1s') && duration(self) <= duration('8760h')"
                      message: want 1s to 8760h (a year)
                  onTimeout:
                    type: string
                    enum: [DeadLetter, Continue]
                    description: What becomes of the answers that have come when time is up. By default they are a dead letter.
              partitions:
                type: integer
                format: int32
                minimum: 1
                maximum: 256
                description: As many dispatchers can share the work of the channel, also where it is PerKey. An Unordered channel can get more at any time, and none gets fewer. By default what dispatch.partitions in config-sidestep says when the channel is made.
              kafka:
                type: object
                description: What the channel's own topics have, while it is on Kafka. By default what the key kafka in config-sidestep says. It has no effect on other backends, as the condition KafkaSettingsUsed says there.
                properties:
                  replicationFactor:
                    type: integer
                    format: int32
                    minimum: 1
                    maximum: 100
                    description: Replicas of new topics. Those that exist keep theirs; kafka-reassign-partitions.sh changes them.
                  retention:
                    type: string
                    maxLength: 32
                    pattern: '^([0-9]+(\.[0-9]+)?(ms|s|m|h))+$'
                    description: How long events are kept, such as 72h. What is older is removed, also what is yet to be delivered, and what waits for a retry or is kept as a dead letter.
                    x-kubernetes-validations:
                    - rule: "duration(self) >= duration('1m')"
                      message: "at least 1m: events that are older are removed, also those that are yet to be delivered"
              delivery:
                type: object
                description: Applies to Subscriptions that have no delivery of their own.
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  deadLetterSink:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      ref: &ref
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          apiVersion: {type: string}
                          group: {type: string}
                          kind: {type: string}
                          name: {type: string}
                          namespace: {type: string}
                          address: {type: string}
                      uri:                # Knative's controllers and Sidestep's read no channel at all if they cannot read this
                        type: string
                        x-kubernetes-validations:
                        - rule: >-
                            self == '' || !self.matches('#.*%([^0-9a-fA-F]|.[^0-9a-fA-F]|.?$)') &&
                            (self.startsWith('//') ? isURL('http:' + self) :
                            isURL(self) || !self.matches('^[^/?#]*:') && isURL('http://x/' + self))
                          message: want a URL, or with ref a path
                      CACerts: {type: string}
                      audience: {type: string}
                  retry: {type: integer, format: int32, minimum: 0, maximum: 2147483647, description: how many attempts may follow the first}
                  timeout: &duration
                    type: string
                    maxLength: 64
                    pattern: '^P([0-9.,]+[YMWD])*(T([0-9.,]+[HMS])+)?$|^P0$'
                    description: An ISO 8601 duration, such as PT0.5S or PT2M.
                  backoffPolicy: {type: string, enum: [linear, exponential]}
                  backoffDelay: *duration
                  backoffMax: *duration
                  retryAfterMax: *duration
                  format: {type: string, enum: [json, binary]}
              subscribers:
                type: array
                description: The subscriptions. Written by Knative's subscription controller alone.
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-validations:
                  - rule: "has(self.subscriberUri) || has(self.replyUri)"
                    message: want subscriberUri or replyUri
                  properties: &subscriber
                    name: {type: string}
                    uid: {type: string}
                    generation: {type: integer, format: int64}
                    subscriberUri: {type: string}
                    subscriberCACerts: {type: string}
                    subscriberAudience: {type: string}
                    replyUri: {type: string}
                    replyCACerts: {type: string}
                    replyAudience: {type: string}
                    delivery:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        deadLetterSink:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            ref: *ref
                            uri: {type: string}
                            CACerts: {type: string}
                            audience: {type: string}
                        retry: {type: integer, format: int32}
                        timeout: {type: string}
                        backoffPolicy: {type: string}
                        backoffDelay: {type: string}
                        retryAfterMax: {type: string}
                        format: {type: string}
                    auth: &auth
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        serviceAccountName: {type: string}
                        serviceAccountNames: {type: array, items: {type: string}}
              broker:
                type: object
                description: The Broker that the channel belongs to. Written by Sidestep's controller alone.
                required: [name, uid]
                properties:
                  name: {type: string}
                  uid: {type: string}
              trigger:
                type: object
                description: The Trigger that the channel belongs to, and which events it wants. Written by Sidestep's controller alone.
                required: [broker, subscriber]
                properties:
                  broker: {type: string, description: namespace/name of the Broker's channel}
                  attributes: {type: object, additionalProperties: {type: string}}
                  filters:
                    type: array
                    items: {type: object, x-kubernetes-preserve-unknown-fields: true}
                  join:
                    type: object
                    required: [within, types, by]
                    properties:
                      within: {type: string}
                      onTimeout: {type: string}
                      types: {type: array, items: {type: string}}
                      by: {type: string}
                  ref: &objectRef
                    type: object
                    required: [apiVersion, kind, name]
                    properties:
                      apiVersion: {type: string}
                      kind: {type: string}
                      name: {type: string}
                  backoffMax: {type: string}
                  inheritsDelivery: {type: boolean}
                  workflow: {type: string, description: UID of the SidestepWorkflow that stands for the Trigger}
                  subscriber:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties: *subscriber
              workflow:
                type: object
                description: The last valid definition of the SidestepWorkflow that the channel belongs to. Written by Sidestep's controller alone.
                required: [subscriber]
                properties:
                  definition: {type: string}
                  durability: {type: string, enum: [calls, start]}
                  hosts: {type: array, items: {type: string}}
                  broker: {type: string, description: namespace/name of the Broker's channel}
                  listens:
                    type: array
                    description: The events of the Broker that runs may wait for, also runs of former definitions.
                    items:
                      type: object
                      required: [filter]
                      properties:
                        filter: {type: string}
                        attributes: {type: object, additionalProperties: {type: string}}
                        until: {type: string, format: date-time}
                  targets:
                    type: object
                    additionalProperties: &address
                      type: object
                      properties:
                        name: {type: string}
                        url: {type: string}
                        CACerts: {type: string}
                        audience: {type: string}
                  backoffMax: {type: string}
                  subscriber:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties: *subscriber
              stream:
                type: object
                description: The last valid spec of the SidestepSource or SidestepSink that the channel belongs to. Written by Sidestep's controller alone.
                required: [name, subscriber]
                properties:
                  name: {type: string}
                  source: {type: object, x-kubernetes-preserve-unknown-fields: true}
                  sink: {type: object, x-kubernetes-preserve-unknown-fields: true}
                  flowUri: {type: string}
                  subscriber:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties: *subscriber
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
              address: *address
              addresses:
                type: array
                items: *address
              subscribers:
                type: array
                items:
                  type: object
                  properties:
                    uid: {type: string}
                    observedGeneration: {type: integer, format: int64}
                    ready: {type: string}
                    message: {type: string}
                    auth: *auth
              deadLetterSinkUri: {type: string}
              deadLetterSinkCACerts: {type: string}
              deadLetterSinkAudience: {type: string}
              policies:
                type: array
                items:
                  type: object
                  properties:
                    apiVersion: {type: string}
                    name: {type: string}
              backend:
                type: string
                description: What keeps the log; empty until it exists.
              place:
                type: object
                description: Where the log is, by the IDs of backends in the ConfigMap sidestep-state.
                required: [home]
                properties:
                  home: {type: string}
                  next: {type: string}
                  former: {type: array, items: {type: string}}
                  partitions: {type: integer, format: int32}
                  growing: {type: integer, format: int32}
              earlyDeletion:
                type: string
                enum: [Allowed, Ending]
                description: Whether payloads are deleted as soon as the one subscription has settled them.
              defaultShortCircuit:
                type: string
                enum: [Colocated, Always, Never]
                description: What spec.shortCircuit is where neither it nor config-sidestep says anything. Colocated if empty.
              lag: {type: integer, format: int64}
              oldestUnsettled: {type: string, format: date-time}
              positions:
                type: array
                description: The cursors in the log.
                items:
                  type: object
                  required: [subscriber, state]
                  properties:
                    subscriber:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties: *subscriber
                    state: {type: string, enum: [Pending, Active, Draining, Held, Moving, Leaving]}
                    group: {type: string, description: The UID of the former subscription whose stored events this one has adopted.}
                    restoring: {type: boolean, description: Paused until the other flows of its backup are there.}
                    format: {type: string, enum: [binary, json, channel]}
                    step:
                      type: object
                      description: The object that the subscriber's ref names, and its annotations about steps.
                      properties:
                        generation: {type: integer, format: int64}
                        ref: *objectRef
                        url: {type: string}
                        annotations: {type: object, additionalProperties: {type: string}}
                    since: {type: string, format: date-time}
