package payloadstores

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// addCurrent opens the store for new payloads. With Config.MayBeAway, an unreachable store is not an error, and is opened later. There are
// two exceptions, because waiting may not help: a new URL, which may be a typo, and a missing folder or bucket.
func (s *Stores) addCurrent(ctx context.Context, url string) (string, error) {
	id, err := s.add(ctx, url)
	away := errors.Is(err, claimcheck.ErrUnavailable) && !errors.Is(err, jetstream.ErrBucketNotFound) && !strings.HasPrefix(url, "file:")
	if known := s.urls(); away && s.MayBeAway && (slices.Index(known, url) == 0 || len(known) == 0 && s.MayLackLedger) {
		s.Logger.Warn("the payload store is away: work that needs it waits, and all other work goes on", "error", err)
		return ID(url)
	}
	return id, err
}

// urls returns the URLs of all stores, the current one first.
func (s *Stores) urls() []string {
	if s.unproven != "" {
		return []string{s.unproven}
	}
	return s.Ledger.Stores()
}

// reopenAfter returns the time until the unopened stores are tried again.
func (s *Stores) reopenAfter() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[s.current] == nil {
		return reopenCurrentInterval
	}
	return reopenInterval
}

// withUnopened returns the given stores, plus a stub for each store that failed to open. The stub returns ErrUnavailable. Without it, the
// store's objects would look deleted. For example, a cancelled run would not find its cancellation, and would continue. A file:// store
// gets no stub, because its URL may simply be out of date after the data folder was moved.
func (s *Stores) withUnopened(open map[string]claimcheck.Store) map[string]claimcheck.Store {
	all := maps.Clone(open)
	for _, url := range s.urls() {
		if id, err := ID(url); err == nil && s.open[id] == nil && !strings.HasPrefix(url, "file:") {
			all[id] = unopened{fmt.Errorf("%w: the store %s cannot be opened", claimcheck.ErrUnavailable, id)}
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
