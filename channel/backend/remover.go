package backend

import "context"

// Drained reports whether a log may be deleted. groups are all groups that the log has, also those that other
// processes have made; nil if the backend cannot tell.
type Drained func(groups []string) (bool, error)

// Remover is a Backend that deletes a log without losing a record that another process stores at the same moment. It
// is optional: without it, a record that is stored between the count and the deletion is lost.
type Remover interface {
	Backend
	// DeleteIf fences a log, calls drained, and deletes the log if that returns true. It reports whether the log is
	// gone; a missing log is, and drained is not called for it. log must not be a side log.
	//
	// A fence is a seal that can be lifted. While it stands, Publish to the log, its partitions and its side logs fails
	// with ErrSealed in every process, and no new side log takes a record. DeleteIf lifts it unless it deletes the log.
	// EnsureLog lifts it too, in any process: then DeleteIf deletes nothing. So a process that wants the log ends the
	// fence of a process that has died. A seal by Seal outlasts any fence.
	DeleteIf(ctx context.Context, log string, drained Drained) (gone bool, err error)
}

// DeleteIf is Remover.DeleteIf for any Admin. One that is no Remover deletes without a fence.
func DeleteIf(ctx context.Context, a Admin, log string, drained Drained) (gone bool, err error) {
	if r, ok := a.(Remover); ok {
		return r.DeleteIf(ctx, log, drained)
	}
	if ok, err := drained(nil); err != nil || !ok {
		return false, err
	}
	err = a.DeleteLog(ctx, log)
	return err == nil, err
}
