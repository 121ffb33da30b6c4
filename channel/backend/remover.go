package backend

import "context"

// Drained reports whether a log may be deleted. Its argument lists all of the log's groups, including groups that other processes
// created. The list is nil if the backend cannot list groups.
type Drained func(groups []string) (bool, error)

// Remover is a Backend that can delete a log without losing a record that another process publishes concurrently. The interface
// is optional: without it, a record stored between the Drained check and the deletion is lost.
type Remover interface {
	Backend
	// DeleteIf blocks publishing to a log, calls drained(), and deletes the log if that returns true. Otherwise it unblocks the log. It
	// reports whether the log is gone. For a missing log it returns true without calling drained(). The log must not be a side log.
	//
	// The block is called a fence. It makes Publish fail with ErrSealed in every process. It also covers the log's partitions and side
	// logs, even new ones.
	//
	// A process could die and leave its fence behind, so EnsureLog in any process removes the fence. If DeleteIf is in fact still running,
	// it then deletes nothing. Removing a fence never reopens a log that was closed with Seal.
	DeleteIf(ctx context.Context, log string, drained Drained) (gone bool, err error)
}

// DeleteIf calls a.DeleteIf if the backend is a Remover. Otherwise it deletes the log if drained() is true, without blocking publishers.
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
