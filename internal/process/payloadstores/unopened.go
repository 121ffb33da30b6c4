package payloadstores

import (
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"strings"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/config/payloadurl"
)

// withUnopened returns some open stores, and a stand-in for each former store that could not be opened. Without that its
// notes would count as missing: links would be over, names free, and cancelled runs would go on.
//
// A missing folder gets none. The default folder moves with its data folder, and takes its notes along.
func (s *Stores) withUnopened(open map[string]claimcheck.Store) map[string]claimcheck.Store {
	all := maps.Clone(open)
	for _, url := range s.Ledger.Stores() {
		if id, err := payloadurl.ID(url); err == nil && s.open[id] == nil && !strings.HasPrefix(url, "file:") {
			all[id] = unopened{fmt.Errorf("%w: the former store %s cannot be opened", claimcheck.ErrUnavailable, id)}
		}
	}
	return all
}

// unopened is a claimcheck.Store whose calls all fail.
type unopened struct{ err error }

func (u unopened) Put(context.Context, string, io.Reader) error { return u.err }
func (u unopened) Delete(context.Context, string) error         { return u.err }
func (unopened) Close() error                                   { return nil }

func (u unopened) Open(context.Context, string, int64, int64) (io.ReadCloser, error) {
	return nil, u.err
}

func (u unopened) List(context.Context, string) iter.Seq2[claimcheck.Object, error] {
	return func(yield func(claimcheck.Object, error) bool) { yield(claimcheck.Object{}, u.err) }
}
