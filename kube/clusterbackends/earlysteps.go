package clusterbackends

import corev1 "k8s.io/api/core/v1"

// stepsBeginEarly is the annotation on sidestep-state that lets an event's steps begin before the event is stored. All dispatchers must
// support that first: an older one would read the stored event and run the steps again.
const stepsBeginEarly = "sidestep.dev/steps-begin-early"

// StepsBeginEarly reports whether steps may begin before their event is stored.
func StepsBeginEarly(state *corev1.ConfigMap) bool {
	return state != nil && state.Annotations[stepsBeginEarly] == "true"
}

// LetStepsBeginEarly records in state that steps may begin before their event is stored.
func LetStepsBeginEarly(state *corev1.ConfigMap) {
	if state.Annotations == nil {
		state.Annotations = make(map[string]string)
	}
	state.Annotations[stepsBeginEarly] = "true"
}
