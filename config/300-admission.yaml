# Who may change which part of a channel. A Subscription is the only way to subscribe: it says where
# events go, and which ServiceAccount vouches for them. An edit by hand would be undone, or would undo
# others. A new channel has no subscribers, whoever makes it: Knative's controllers copy what a
# channelTemplate says. Our controller alone makes some, for what waits before a return to an older release.
# What makes a channel that of a Broker or a Trigger says whose events it gets: our controller asks who may.
# To write a workflow is a right of its own. Others may not change its channel either, or take that from its owner, which would
# keep it running as it is. The same holds for sources and sinks.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: sidestepchannels.messaging.sidestep.dev
  labels: {app.kubernetes.io/name: sidestep}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [messaging.sidestep.dev]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [sidestepchannels]
  variables:
  - name: was
    expression: "oldObject != null && has(oldObject.spec) && has(oldObject.spec.subscribers) ? oldObject.spec.subscribers : []"
  - name: is
    expression: "has(object.spec) && has(object.spec.subscribers) ? object.spec.subscribers : []"
  - name: wasOf
    expression: >-
      (oldObject != null && has(oldObject.spec) && has(oldObject.spec.broker) ? [oldObject.spec.broker] : []) +
      (oldObject != null && has(oldObject.spec) && has(oldObject.spec.trigger) ? [oldObject.spec.trigger] : [])
  - name: isOf
    expression: >-
      (has(object.spec) && has(object.spec.broker) ? [object.spec.broker] : []) +
      (has(object.spec) && has(object.spec.trigger) ? [object.spec.trigger] : [])
  - name: ofWorkflow
    expression: >-
      has(object.spec) && has(object.spec.workflow) || oldObject != null && has(oldObject.spec) && has(oldObject.spec.workflow)
  - name: wasOfStream
    expression: oldObject != null && has(oldObject.spec) && has(oldObject.spec.stream)
  validations:
  - expression: >-
      !(variables.wasOfStream || has(object.spec) && has(object.spec.stream)) || oldObject != null && object.spec == oldObject.spec ||
      request.userInfo.username == "system:serviceaccount:knative-eventing:sidestep-controller"
    reason: Forbidden
    messageExpression: >-
      "spec: the channel of a source or sink is written by Sidestep's controller alone, not by " + request.userInfo.username +
      ": make or change a SidestepSource or SidestepSink instead"
  - expression: >-
      !variables.wasOfStream ||
      (has(object.metadata.ownerReferences) ? object.metadata.ownerReferences : []) ==
      (has(oldObject.metadata.ownerReferences) ? oldObject.metadata.ownerReferences : []) ||
      authorizer.group("messaging.sidestep.dev").resource(has(oldObject.spec.stream.source) ? "sidestepsources" : "sidestepsinks")
      .namespace(request.namespace).check("update").allowed()
    reason: Forbidden
    message: "metadata.ownerReferences: only users who may update a source or sink may change the owner of its channel"
  - expression: >-
      !variables.ofWorkflow || oldObject != null && object.spec == oldObject.spec ||
      request.userInfo.username == "system:serviceaccount:knative-eventing:sidestep-controller"
    reason: Forbidden
    messageExpression: >-
      "spec: the channel of a workflow is written by Sidestep's controller alone, not by " + request.userInfo.username +
      ": make or change a SidestepWorkflow instead; its output goes to sidestep.dev/reply in its document.metadata"
  - expression: >-
      !variables.ofWorkflow || oldObject == null ||
      (has(object.metadata.ownerReferences) ? object.metadata.ownerReferences : []) ==
      (has(oldObject.metadata.ownerReferences) ? oldObject.metadata.ownerReferences : []) ||
      authorizer.group("messaging.sidestep.dev").resource("sidestepworkflows").namespace(request.namespace).check("update").allowed()
    reason: Forbidden
    message: "metadata.ownerReferences: of a workflow's channel are changed only by who may update sidestepworkflows"
  - expression: >-
      variables.was == variables.is ||
      request.userInfo.username == "system:serviceaccount:knative-eventing:" +
      (oldObject == null ? "sidestep-controller" : "eventing-controller")
    reason: Forbidden
    messageExpression: >-
      oldObject == null ?
      "spec.subscribers: a new channel has none: leave them out, also in a channelTemplate or a backup, " +
      "and Knative adds each that has a Subscription" :
      "spec.subscribers: is changed by Knative's subscription controller alone, not by " + request.userInfo.username +
      ": make, change or delete a Subscription instead"
  - expression: >-
      variables.wasOf == variables.isOf ||
      request.userInfo.username == "system:serviceaccount:knative-eventing:sidestep-controller"
    reason: Forbidden
    messageExpression: >-
      "spec.broker, spec.trigger: are written by Sidestep's controller alone, not by " + request.userInfo.username +
      ": make a Broker of the class Sidestep, or a Trigger, instead"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: sidestepchannels.messaging.sidestep.dev
  labels: {app.kubernetes.io/name: sidestep}
spec:
  policyName: sidestepchannels.messaging.sidestep.dev
  validationActions: [Deny]
---
# Its roles let our controller write more than it needs: a role cannot tell one Service from another, or a
# finalizer from an image. With another image in its Deployment it could act as any account here.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: sidestep-controller
  labels: {app.kubernetes.io/name: sidestep}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [services]
    - apiGroups: [apps]
      apiVersions: ["*"]
      operations: [UPDATE]
      resources: [deployments]
  matchConditions:
  - name: is-the-controller
    expression: request.userInfo.username == "system:serviceaccount:knative-eventing:sidestep-controller"
  validations:
  - expression: >-
      request.resource.resource != "services" ||
      object.spec.type == "ExternalName" &&
      (oldObject == null ? [object] : [object, oldObject]).all(s, has(s.metadata.ownerReferences) &&
      s.metadata.ownerReferences.exists(o, o.kind == "SidestepChannel" && o.apiVersion.startsWith("messaging.sidestep.dev/"))) ||
      oldObject == null && object.metadata.name == "sidestep-sidecars" &&
      has(object.spec.clusterIP) && object.spec.clusterIP == "None" && !has(object.spec.externalIPs) &&
      has(object.spec.selector) && object.spec.selector == {"sidestep.dev/inject": "true", "security.istio.io/tlsMode": "istio"} &&
      has(object.spec.ports) && object.spec.ports.all(p, p.port == 9300 && p.targetPort == 9300)
    reason: Forbidden
    message: Sidestep's controller writes the Services of channels alone, and makes the headless Service of sidecars
  - expression: request.resource.resource != "deployments" || object.spec == oldObject.spec
    reason: Forbidden
    message: Sidestep's controller changes no Deployment but for its finalizer
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: sidestep-controller
  labels: {app.kubernetes.io/name: sidestep}
spec:
  policyName: sidestep-controller
  validationActions: [Deny]
---
# A role cannot tell what a dispatcher makes a token for. With one that the API server takes it could act as
# any account.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: sidestep-dispatcher
  labels: {app.kubernetes.io/name: sidestep}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      operations: [CREATE]
      resources: [serviceaccounts/token]
  matchConditions:
  - name: is-a-dispatcher
    expression: request.userInfo.username == "system:serviceaccount:knative-eventing:sidestep-dispatcher"
  validations:
  - expression: >-
      has(object.spec.audiences) && object.spec.audiences.size() == 1 &&
      object.spec.audiences[0] != "" && !object.spec.audiences[0].contains("kubernetes.default")
    reason: Forbidden
    message: Sidestep's dispatchers make tokens for one audience, which is not the API server
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: sidestep-dispatcher
  labels: {app.kubernetes.io/name: sidestep}
spec:
  policyName: sidestep-dispatcher
  validationActions: [Deny]
---
# Dispatchers need tokens only of the accounts that are made for Subscriptions, Triggers and workflows while authentication-oidc
# is on. A long name is cut to 63 characters around a hash (kmeta.ChildName).
# No policy here has a paramKind: after a reinstall the API server would go on with stale parameters, also in the
# policies of other products (kubernetes/kubernetes#130887).
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: sidestep-dispatcher-oidc
  labels: {app.kubernetes.io/name: sidestep}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      operations: [CREATE]
      resources: [serviceaccounts/token]
  matchConditions:
  - name: is-a-dispatcher
    expression: request.userInfo.username == "system:serviceaccount:knative-eventing:sidestep-dispatcher"
  validations:
  - expression: >-
      ["-oidc-messaging.knative.dev-subscription", "-oidc-eventing.knative.dev-trigger",
      "-oidc-messaging.sidestep.dev-sidestepworkflow"].exists(suffix, request.name.endsWith(suffix)) ||
      request.name.size() >= 62 && request.name.matches("[0-9a-f]{32}(-(o|oi|oid|oidc|oidc-[a-z.]+))?$")
    reason: Forbidden
    message: Sidestep's dispatchers make tokens only of the OIDC accounts of Subscriptions, Triggers and workflows
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: sidestep-dispatcher-oidc
  labels: {app.kubernetes.io/name: sidestep}
spec:
  policyName: sidestep-dispatcher-oidc
  validationActions: [Deny]
