package clusterbackends

import (
	"fmt"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Annotations of the ConfigMap sidestep-state.
const (
	// olderReleaseUntil says until when programs of an older release may run beside today's. It
	// expires by itself, as the older release would not remove it.
	olderReleaseUntil = "sidestep.dev/older-release-until"
	// rollbackRevision is the revision that the dispatchers' Deployment had when the older release was announced.
	rollbackRevision = "sidestep.dev/rollback-revision"
)

// BesideOlderRelease reports whether programs of an older release run beside this one, or will soon.
// They know no side logs, and no TLS of the store that comes with Sidestep.
func BesideOlderRelease(state *corev1.ConfigMap, now time.Time) bool {
	if state == nil {
		return false
	}
	until, err := time.Parse(time.RFC3339, state.Annotations[olderReleaseUntil])
	return err == nil && now.Before(until)
}

// AnnounceOlderRelease notes in the state that such programs may run until a time.
func AnnounceOlderRelease(state *corev1.ConfigMap, until time.Time) {
	metav1.SetMetaDataAnnotation(&state.ObjectMeta, olderReleaseUntil, until.UTC().Format(time.RFC3339))
	delete(state.Annotations, stepsBeginEarly)
	delete(state.Annotations, rollbackRevision)
}

// NoteRollbackRevision adds the revision of the dispatchers' Deployment to the announcement. Revision 0 is unknown.
func NoteRollbackRevision(state *corev1.ConfigMap, revision int) {
	if revision > 0 {
		metav1.SetMetaDataAnnotation(&state.ObjectMeta, rollbackRevision, strconv.Itoa(revision))
	}
}

// EndOlderRelease withdraws the announcement if the dispatchers have been rolled out twice since:
// back to the older release, and forward again. It reports whether it did.
func EndOlderRelease(state *corev1.ConfigMap, revision int) bool {
	announced, err := strconv.Atoi(state.Annotations[rollbackRevision])
	if err != nil || revision < announced+2 {
		return false
	}
	delete(state.Annotations, olderReleaseUntil)
	delete(state.Annotations, rollbackRevision)
	return true
}

// TakesPlain returns nil if this process goes on while the store speaks no TLS, like an older
// release's store.
func (s *Store) TakesPlain() error {
	if s.mayBePlain() {
		return nil
	}
	return fmt.Errorf("wants TLS of the store until the kubelet has renewed the Secret that it mounts")
}
