package backend

import "context"

// Lister is a Backend that can list its logs and groups. The interface is optional: without it, orphaned logs are never found.
type Lister interface {
	SideKeeper
	// Groups returns all group names, keyed by log name. It omits side logs, and may omit groups that never had a record. It is slow.
	Groups(ctx context.Context) (map[string][]string, error)
}
