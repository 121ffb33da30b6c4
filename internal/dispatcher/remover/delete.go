package remover

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Log is the log of a removed channel.
type Log struct {
	Name string
	// Left counts the log's events that are still needed. Any such event prevents deletion. groups are the log's known consumer groups.
	Left func(ctx context.Context, groups []string) (int64, error)
	// Drop, if set, forces deletion even if events remain. It is called first, to notify anyone who waits for those events.
	Drop func()
}

// Delete deletes a log and the extra logs of its steps, such as those for dead letters. If events remain, the log is kept and stays in use,
// unless l.Drop is set.
func Delete(ctx context.Context, b backend.Admin, l Log) (gone bool, err error) {
	if l.Drop != nil {
		l.Drop()
		err := b.DeleteLog(ctx, l.Name)
		return err == nil, err
	}
	return backend.DeleteIf(ctx, b, l.Name, func(groups []string) (bool, error) {
		left, err := l.Left(backend.ConfirmEmpty(ctx), groups)
		return left == 0, err
	})
}
