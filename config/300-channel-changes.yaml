# Refuses to change a Sequence's or Parallel's kind of channel to or from SidestepChannel. Knative would move the Subscriptions to
# new channels and keep the old channels, which still own the address, so no event would arrive any more.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: sidestep-channel-changes
  labels: {app.kubernetes.io/name: sidestep}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [flows.knative.dev]
      apiVersions: ["*"]
      operations: [UPDATE]
      resources: [sequences, parallels]
  variables:
  - name: was
    expression: oldObject.?spec.?channelTemplate.?kind.orValue("")
  - name: is
    expression: object.?spec.?channelTemplate.?kind.orValue("")
  validations:
  - expression: >-
      variables.was == "" || variables.is == "" ||
      (variables.was == "SidestepChannel") == (variables.is == "SidestepChannel") ||
      object.metadata.?annotations[?"sidestep.dev/allow-channel-change"].orValue("") == "true"
    messageExpression: >-
      "spec.channelTemplate.kind: after a change from " + variables.was + " to " + variables.is +
      " no event would arrive, because the old channels keep the address. To move the flow, run \"sidestep -n " + request.namespace +
      " adopt " + (request.resource.resource == "sequences" ? "sequence/" : "parallel/") + request.name +
      (variables.is == "SidestepChannel" ? "" : " --to " + variables.is) +
      " | kubectl apply -f -\" (docs/start/moving.md). To undo an earlier change, annotate the flow with sidestep.dev/allow-channel-change=true"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: sidestep-channel-changes
  labels: {app.kubernetes.io/name: sidestep}
spec:
  policyName: sidestep-channel-changes
  validationActions: [Deny]
