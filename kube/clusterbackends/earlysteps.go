package clusterbackends

import corev1 "k8s.io/api/core/v1"

// stepsBeginEarly is an annotation on the ConfigMap sidestep-state. It lets dispatchers start an event's steps before the event is stored.
// Set it only when all dispatchers support that: an older one would read the stored event and run the steps again.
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
