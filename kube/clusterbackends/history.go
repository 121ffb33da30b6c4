package clusterbackends

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// historyNote is an annotation on the ConfigMap sidestep-state. Its value is historyOn, or historyOff followed by a reason.
const (
	historyNote = "sidestep.dev/history"
	historyOn   = "on"
	historyOff  = "off: "
)

// HistoryOff returns the reason why run history is off, or "" if it is on.
func HistoryOff(state *corev1.ConfigMap) string {
	note := state.Annotations[historyNote]
	if note == historyOn {
		return ""
	}
	return cmp.Or(strings.TrimPrefix(note, historyOff), "the controller has not turned it on yet")
}

// SetHistoryOff records in state why run history is off. An empty reason turns it on.
func SetHistoryOff(state *corev1.ConfigMap, why string) {
	note := historyOn
	if why != "" {
		note = historyOff + why
	}
	metav1.SetMetaDataAnnotation(&state.ObjectMeta, historyNote, note)
}
