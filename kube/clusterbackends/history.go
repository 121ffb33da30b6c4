package clusterbackends

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// historyNote on the ConfigMap sidestep-state is historyOn, or historyOff and the reason.
const (
	historyNote = "sidestep.dev/history"
	historyOn   = "on"
	historyOff  = "off: "
)

// HistoryOff returns why dispatchers are to record no runs, or "".
func HistoryOff(state *corev1.ConfigMap) string {
	note := state.Annotations[historyNote]
	if note == historyOn {
		return ""
	}
	return cmp.Or(strings.TrimPrefix(note, historyOff), "the controller has not turned it on yet")
}

// SetHistoryOff notes in the state what HistoryOff returns.
func SetHistoryOff(state *corev1.ConfigMap, why string) {
	note := historyOn
	if why != "" {
		note = historyOff + why
	}
	metav1.SetMetaDataAnnotation(&state.ObjectMeta, historyNote, note)
}
