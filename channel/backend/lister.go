package backend

import "context"

// Lister is a Backend that lists its logs and groups. It is optional: without it, a log whose name is forgotten is never found.
type Lister interface {
	SideKeeper
	// Groups returns the names of all groups by the names of their logs, without side logs. It may leave out groups that have
	// never had a record. It is slow.
	Groups(ctx context.Context) (map[string][]string, error)
}
