// Package flow defines the types that all parts of the engine share:
//
//   - the Table of channels and subscriptions, and the View that indexes it as Steps and Chains
//   - the Versions of an edited flow, and the rules by which a stored event finds its step after an edit
//   - Hop and End, which report an event's attempts and outcome to an Observer
//   - what a record stores in addition to its event: the Run, the Context, retry Progress, and the step's answer
//   - what a process gives its dispatcher: Tuning, Pods, Secrets, and the Scale of each Knative Service
//
// Package channel re-exports the main names of this package.
package flow
