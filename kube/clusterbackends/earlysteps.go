package clusterbackends

import corev1 "k8s.io/api/core/v1"

// stepsBeginEarly is an annotation on the ConfigMap sidestep-state that lets steps begin before their event is stored. It is set
// only if all dispatchers support that, because an older release would run the steps again when it reads the stored event.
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
