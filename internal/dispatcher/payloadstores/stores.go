package payloadstores

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Bounds of the time between two sweeps: an eighth of the time that payloads are
// kept.
const (
	sweepShare = 8
	sweepLeast = time.Minute
	sweepMost  = time.Hour
	// openTimeout bounds the opening of a store.
	openTimeout = 30 * time.Second
	// tryAgain is the time after which a store that was away is tried again.
	tryAgain = 30 * time.Second
	// tryCurrentAgain is that time for the store that is written to, for which more work waits.
	tryCurrentAgain = 2 * time.Second
	// keep is how many bytes of payloads are cached in memory.
	keep = 16 << 20
)

// Ledger remembers, beyond the life of the process, the URLs of all stores that may have payloads.
// New payloads go to the first.
type Ledger interface {
	Stores() []string
	// SetStores is called before payloads are written to a new store, and once
	// nothing is in a former one.
	SetStores(urls []string) error
}

// Config of Stores. Ledger and Keys are required.
type Config struct {
	Ledger Ledger
	Keys   *claimcheck.Keys
	// TTL and Observer are claimcheck.Config's.
	TTL      time.Duration
	Observer claimcheck.Observer
	// Sync has payloads in folders survive a loss of power, as records do whose log
	// syncs each write, or is kept by other machines.
	Sync bool
	// MayBeAway lets Open succeed while the server of the store that was written to last is away. Run opens it when it is back.
	MayBeAway bool
	// MayLackLedger extends MayBeAway to any store while the Ledger is empty, for a process that may have lost its data folder.
	MayLackLedger bool
	// Buckets is URLOptions.Buckets.
	Buckets func(ctx context.Context, url string) (claimcheck.Store, error)
	// Dial connects to the JetStream server of nats:// URLs that name none. Any error but ErrURL counts as an outage.
	Dial func() (*nats.Conn, error)
	// NATSDir is URLOptions.NATSDir.
	NATSDir string
	// Complete, if set, adds to a URL how its store is reached from here: files with
	// credentials, say. The place must remain the same.
	Complete func(ctx context.Context, url string) (string, error)
	// Unused, if set, reports whether no other process writes to a former store any more. Only
	// then may it be forgotten.
	Unused func(ctx context.Context, id string) (bool, error)
	// NamesFlawed, if set, is told why the current store cannot decide which process takes a name, and "" once it can.
	NamesFlawed func(flaw string)
	Logger      *slog.Logger
}

// Stores are the stores that payloads are in: the current store, and former stores until nothing is
// left in them.
//
//	store: a --edit--> store: b
//	[a]                [b, a] --sweep: is anything left in a?--> [b]
type Stores struct {
	Config
	room *claimcheck.Checkroom

	mu         sync.Mutex // held while the stores change
	open       map[string]claimcheck.Store
	tried      string               // the id of the store whose flaw is certain
	flaw       string               // see NamesFlawed
	complained map[string]time.Time // when a former store was last logged as away, by its URL
	current    string               // its id
	unproven   string               // the URL of a current store that is not in the Ledger, as it has never been opened
	nats       *nats.Conn           // of Dial; nil until a store needs it
}

// Open opens the store of a URL, which is written to from then on, and the former stores, as far as
// they can be reached.
func Open(ctx context.Context, url string, c Config) (*Stores, error) {
	s := &Stores{Config: c, open: make(map[string]claimcheck.Store), complained: make(map[string]time.Time)}
	if s.Logger == nil {
		s.Logger = slog.New(slog.DiscardHandler)
	}
	if err := s.load(ctx, url); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	var err error
	s.room, err = claimcheck.New(claimcheck.Config{
		Stores: s.withUnopened(s.open), Current: s.current, Keys: c.Keys, TTL: c.TTL, Observer: c.Observer, Keep: keep,
	})
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	s.tryNames(ctx)
	return s, nil
}

// Room stores payloads in the stores.
func (s *Stores) Room() *claimcheck.Checkroom { return s.room }

// Current returns the id of the store that is written to.
func (s *Stores) Current() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

func (s *Stores) load(ctx context.Context, url string) (err error) {
	if s.current, err = s.addCurrent(ctx, url); err != nil {
		return err
	}
	s.addFormer(ctx)
	return s.remember(url)
}

// addFormer opens the former stores that are not open, and reports whether there were any.
func (s *Stores) addFormer(ctx context.Context) (added bool) {
	before := len(s.open)
	for _, url := range s.urls() {
		if _, err := s.add(ctx, url); err != nil && ctx.Err() == nil && time.Since(s.complained[url]) >= sweepMost {
			s.complained[url] = time.Now()
			s.Logger.Error("a store that payloads were in cannot be opened: those that are there have to wait, and so may links and names; "+
				"if it is lost, bring it back empty",
				"store", url, "error", err)
		}
	}
	return len(s.open) > before
}

// reopen tries again the stores that could not be opened or tried before.
func (s *Stores) reopen(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.tryNames(ctx)
	added := s.addFormer(ctx)
	if s.unproven != "" {
		if err := s.remember(s.unproven); err != nil {
			return err
		}
	} else if !added {
		return nil
	}
	return s.room.Use(s.withUnopened(s.open), s.current)
}

// add opens the store of a URL unless it is open, and returns its id. A former store is never
// created: it would be empty, and its payloads would be taken for lost.
func (s *Stores) add(ctx context.Context, url string) (string, error) {
	id, err := ID(url)
	if err != nil || s.open[id] != nil {
		return id, err
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	if s.nats == nil && NeedsNATS(url) {
		if s.nats, err = s.Dial(); errors.Is(err, ErrURL) {
			return "", err
		} else if err != nil {
			return "", fmt.Errorf("%w: %w", claimcheck.ErrUnavailable, err)
		}
	}
	known := slices.Contains(s.Ledger.Stores(), url)
	complete := url
	if s.Complete != nil {
		if complete, err = s.Complete(ctx, url); err != nil {
			return "", err
		}
	}
	store, err := OpenURL(ctx, complete, URLOptions{NATS: s.nats, NATSDir: s.NATSDir, Existing: known, Sync: s.Sync, Buckets: s.Buckets})
	switch {
	case err != nil && known:
		return "", fmt.Errorf("%w (it had payloads in it: it is not made anew)", err)
	case err != nil:
		return "", err
	}
	s.open[id] = store
	return id, nil
}

// remember adds a URL to the Ledger before anything is written to its store. A new store has to be open first, because the
// stores in the Ledger are never created.
func (s *Stores) remember(url string) error {
	known := s.Ledger.Stores()
	if len(known) > 0 && known[0] == url {
		s.unproven = ""
		return nil
	}
	if id, _ := ID(url); s.open[id] == nil {
		s.unproven = url
		return nil
	}
	others := slices.DeleteFunc(slices.Clone(known), func(u string) bool { return u == url })
	if err := s.Ledger.SetStores(append([]string{url}, others...)); err != nil {
		return err
	}
	s.unproven = ""
	return nil
}

// Use changes the store that new payloads are written to. Payloads in other stores stay there.
func (s *Stores) Use(ctx context.Context, url string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	id, err := s.addCurrent(ctx, url)
	if err != nil {
		return err
	}
	if err := s.remember(url); err != nil {
		return err
	}
	s.current = id
	defer s.tryNames(ctx)
	return s.room.Use(s.withUnopened(s.open), id)
}

// Follow opens the stores that another process has decided on, by the Ledger, and closes the stores
// that are no longer among them. Nothing is written to the Ledger.
func (s *Stores) Follow(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	urls := s.Ledger.Stores()
	if len(urls) == 0 {
		return nil
	}
	id, err := s.add(ctx, urls[0])
	if err != nil {
		return err
	}
	s.addFormer(ctx)
	s.current = id
	defer s.tryNames(ctx)
	if err := s.room.Use(s.withUnopened(s.open), id); err != nil {
		return err
	}
	for id := range maps.Clone(s.open) {
		named := slices.ContainsFunc(urls, func(url string) bool {
			of, err := ID(url)
			return err != nil || of == id
		})
		if !named {
			if err := s.drop(id); err != nil {
				return err
			}
		}
	}
	return nil
}

// Run sweeps, and closes former stores that have become empty, until ctx ends.
func (s *Stores) Run(ctx context.Context, oldest claimcheck.Oldest) {
	every := min(max(s.TTL/sweepShare, sweepLeast), sweepMost)
	for next := time.Now().Add(every); sleep.For(ctx, min(time.Until(next), s.reopenAfter())); {
		if err := s.reopen(ctx); err != nil && ctx.Err() == nil {
			s.Logger.Warn("cannot use a former store; trying again", "error", err)
		}
		if time.Now().Before(next) {
			continue
		}
		swept, err := s.room.Sweep(ctx, oldest)
		if err != nil && ctx.Err() == nil {
			s.Logger.Warn("payloads whose time is over could not all be deleted; trying again", "error", err)
		}
		if swept.Payloads > 0 {
			s.Logger.Info("deleted payloads whose time was over", "payloads", swept.Payloads, "bytes", swept.Bytes)
		}
		if err := s.forget(ctx); err != nil && ctx.Err() == nil {
			s.Logger.Warn("cannot tell whether a former store is empty; trying again", "error", err)
		}
		next = time.Now().Add(every)
	}
}

// forget closes the stores that were written to before and are empty.
func (s *Stores) forget(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for _, url := range s.urls()[1:] {
		if err := s.forgetIfEmpty(ctx, url); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", url, err))
		}
	}
	return errors.Join(errs...)
}

func (s *Stores) forgetIfEmpty(ctx context.Context, url string) error {
	id, err := ID(url)
	if err != nil || s.open[id] == nil {
		return err
	}
	if id != s.current { // else it is the same place, reached in another way
		empty, err := s.empty(ctx, id)
		if err != nil || !empty {
			return err
		}
		if err := s.drop(id); err != nil {
			return err
		}
		s.Logger.Info("a former store is empty and no longer needed", "store", url)
	}
	return s.Ledger.SetStores(slices.DeleteFunc(slices.Clone(s.Ledger.Stores()), func(u string) bool { return u == url }))
}

// empty reports whether nothing is in a former store, and nothing is on its way to it.
func (s *Stores) empty(ctx context.Context, id string) (bool, error) {
	if s.Unused != nil {
		// Ask this first: once no process writes to the store, its last payload is in it.
		if unused, err := s.Unused(ctx, id); err != nil || !unused {
			return false, err
		}
	}
	holds, err := s.room.Holds(ctx, id)
	return err == nil && !holds, err
}

// drop closes a store that is not the current one.
func (s *Stores) drop(id string) error {
	left := maps.Clone(s.open)
	delete(left, id)
	if err := s.room.Use(s.withUnopened(left), s.current); err != nil {
		return err
	}
	old := s.open[id]
	s.open = left
	if err := old.Close(); err != nil {
		s.Logger.Warn("closing a former store", "store", id, "error", err)
	}
	return nil
}

// Close closes the stores. The users of the Room must have ended.
func (s *Stores) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for _, store := range s.open {
		errs = append(errs, store.Close())
	}
	if s.nats != nil {
		s.nats.Close()
	}
	return errors.Join(errs...)
}
