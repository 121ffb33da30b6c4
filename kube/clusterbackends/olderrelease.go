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
	// olderReleaseUntil holds the time until which an older release may run alongside this one. It is a deadline and not a flag,
	// because the older release would never remove the annotation.
	olderReleaseUntil = "sidestep.dev/older-release-until"
	// rollbackRevision holds the revision of the dispatchers' Deployment at the time a rollback was announced. See EndOlderRelease.
	rollbackRevision = "sidestep.dev/rollback-revision"
)

// BesideOlderRelease reports whether an older release runs alongside this one, or soon will. The older release supports neither TLS to the
// built-in store nor the extra per-step logs, such as those for waiting events.
func BesideOlderRelease(state *corev1.ConfigMap, now time.Time) bool {
	if state == nil {
		return false
	}
	until, err := time.Parse(time.RFC3339, state.Annotations[olderReleaseUntil])
	return err == nil && now.Before(until)
}

// AnnounceOlderRelease records in state that an older release may run until the given time.
func AnnounceOlderRelease(state *corev1.ConfigMap, until time.Time) {
	metav1.SetMetaDataAnnotation(&state.ObjectMeta, olderReleaseUntil, until.UTC().Format(time.RFC3339))
	delete(state.Annotations, stepsBeginEarly)
	delete(state.Annotations, rollbackRevision)
}

// NoteRollbackRevision records the revision of the dispatchers' Deployment when a rollback is announced. Zero means unknown.
func NoteRollbackRevision(state *corev1.ConfigMap, revision int) {
	if revision > 0 {
		metav1.SetMetaDataAnnotation(&state.ObjectMeta, rollbackRevision, strconv.Itoa(revision))
	}
}

// EndOlderRelease removes the rollback announcement from state, and reports whether it did. It does so only if the revision of the
// dispatchers' Deployment has risen by at least two since the announcement: once for the rollback, and once for the next upgrade.
func EndOlderRelease(state *corev1.ConfigMap, revision int) bool {
	announced, err := strconv.Atoi(state.Annotations[rollbackRevision])
	if err != nil || revision < announced+2 {
		return false
	}
	delete(state.Annotations, olderReleaseUntil)
	delete(state.Annotations, rollbackRevision)
	return true
}

// TakesPlain returns an error if this process insists on TLS to the store. That would break a rollback, because an older release's store
// has no TLS.
func (s *Store) TakesPlain() error {
	if s.mayBePlain() {
		return nil
	}
	return fmt.Errorf("wants TLS of the store until the kubelet has renewed the Secret that it mounts")
}
