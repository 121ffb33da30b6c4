package clusterbackends

import corev1 "k8s.io/api/core/v1"

// stepsBeginEarly is an annotation on the ConfigMap sidestep-state. It means that every dispatcher can handle the record of an
// event that another dispatcher has already started processing. An older release would run the event's steps again.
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
