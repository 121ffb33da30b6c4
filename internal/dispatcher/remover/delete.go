package remover

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Log is the log of a removed channel.
type Log struct {
	Name string
	// Left counts the events that must not be deleted. It gets all groups of the log, as far as the backend tells them.
	Left func(groups []string) (int64, error)
	// Drop, if set, has the log deleted with its events. It is called just before, to tell those who wait for them.
	Drop func()
}

// Delete deletes a log with its side logs, and reports whether it is gone. If not, it takes records as before.
func Delete(ctx context.Context, b backend.Admin, l Log) (gone bool, err error) {
	if l.Drop != nil {
		l.Drop()
		err := b.DeleteLog(ctx, l.Name)
		return err == nil, err
	}
	return backend.DeleteIf(ctx, b, l.Name, func(groups []string) (bool, error) {
		left, err := l.Left(groups)
		return left == 0, err
	})
}
