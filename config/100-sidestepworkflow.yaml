# The kind SidestepWorkflow. The controller checks the definition, and names the lines of its mistakes in a condition.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sidestepworkflows.messaging.sidestep.dev
  labels:
    app.kubernetes.io/name: sidestep
    duck.knative.dev/addressable: "true"
spec:
  group: messaging.sidestep.dev
  scope: Namespaced
  names:
    kind: SidestepWorkflow
    listKind: SidestepWorkflowList
    plural: sidestepworkflows
    singular: sidestepworkflow
    shortNames: [ssw]
    categories: [all, knative, flows]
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
    - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message', priority: 1}
    schema:
      openAPIV3Schema:
        type: object
        description: A flow with decisions, loops and waits, in a file of the Open Workflow Specification.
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
            required: [definition]
            properties:
              definition:
                type: string
                minLength: 1
                maxLength: 524288
                description: The workflow file as text, with its settings in document.metadata. "kubectl sidestep wrap FILE" writes this object.
              env:
                type: object
                maxProperties: 256
                additionalProperties: {type: string, maxLength: 16384}
                description: Values of $env, in place of those under sidestep.dev/env in the definition. They are no place for secrets.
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
              auth:
                type: object
                description: The account whose tokens the workflow shows to its targets, while authentication-oidc is on.
                properties:
                  serviceAccountName: {type: string}
                  serviceAccountNames: {type: array, items: {type: string}}
