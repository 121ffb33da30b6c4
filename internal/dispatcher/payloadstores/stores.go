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

// The sweep interval is an eighth of the payload TTL, clamped to the minimum and maximum below.
const (
	sweepShare       = 8
	minSweepInterval = time.Minute
	maxSweepInterval = time.Hour
	// openTimeout limits how long opening a store may take.
	openTimeout = 30 * time.Second
	// reopenInterval is the delay between attempts to open an unavailable store.
	reopenInterval = 30 * time.Second
	// reopenCurrentInterval is the retry delay for the current store. It is shorter because more work depends on that store.
	reopenCurrentInterval = 2 * time.Second
	// cacheBytes is the size of the in-memory payload cache.
	cacheBytes = 16 << 20
)

// Ledger persists the URLs of all stores that may contain payloads. New payloads are written to the first store.
type Ledger interface {
	Stores() []string
	// SetStores is called before the first write to a new store, and after a former store has become empty.
	SetStores(urls []string) error
}

// Config configures Stores. Ledger and Keys are required.
type Config struct {
	Ledger Ledger
	Keys   *claimcheck.Keys
	// TTL is how long a payload is kept unless it is renewed. Observer collects metrics. See claimcheck.Config.
	TTL      time.Duration
	Observer claimcheck.Observer
	// Sync makes folder stores fsync each payload, so that payloads survive a power loss. Set Sync if the records that refer to
	// them also survive a power loss.
	Sync bool
	// MayBeAway lets Open succeed although the configured store is unreachable, if the Ledger already lists it as the current store. Run
	// opens the store once its server is back.
	MayBeAway bool
	// MayLackLedger makes MayBeAway apply even if the Ledger is empty. Set it for a process that may have lost its data folder, and the
	// Ledger with it.
	MayLackLedger bool
	// Buckets opens all URLs except file:// and nats://. See URLOptions.Buckets.
	Buckets func(ctx context.Context, url string) (claimcheck.Store, error)
	// Dial connects to JetStream for nats:// URLs that name no server. Any error other than ErrURL counts as an outage.
	Dial func() (*nats.Conn, error)
	// NATSDir is a folder on the embedded NATS server's disk, used to measure free space.
	NATSDir string
	// Complete, if set, adds process-local parameters such as a credentials file to a URL. It must not change the store's ID.
	Complete func(ctx context.Context, url string) (string, error)
	// Unused, if set, reports whether all other processes have stopped writing to a store that was replaced. Until they have, the store
	// stays in the Ledger.
	Unused func(ctx context.Context, id string) (bool, error)
	// NamesFlawed, if set, receives a warning when the current store lacks an atomic create-if-absent. It receives "" to clear the
	// warning.
	NamesFlawed func(flaw string)
	Logger      *slog.Logger
}

// Stores manages the current payload store, and keeps former stores open until they are empty.
//
//	store a is configured           open stores: a
//	the setting is changed to b     open stores: b (current), a (former)
//	a sweep finds that a is empty   open stores: b
type Stores struct {
	Config
	room *claimcheck.Checkroom

	mu         sync.Mutex // held while the stores change
	open       map[string]claimcheck.Store
	tried      string               // ID of the last store whose create-if-absent test had a clear result
	flaw       string               // last message for NamesFlawed
	complained map[string]time.Time // when each former store was last logged as unavailable, keyed by URL
	current    string               // ID of the store that receives new payloads
	unproven   string               // URL of the current store while it has never been opened; otherwise ""
	nats       *nats.Conn           // result of Dial; nil until a store needs it
}

// Open opens the store at url and makes it the current store. It also opens all former stores that are reachable.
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
		Stores: s.withUnopened(s.open), Current: s.current, Keys: c.Keys, TTL: c.TTL, Observer: c.Observer, Keep: cacheBytes,
	})
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	s.tryNames(ctx)
	return s, nil
}

// Room returns the Checkroom that reads and writes payloads in these stores.
func (s *Stores) Room() *claimcheck.Checkroom { return s.room }

// Current returns the ID of the store that receives new payloads.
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

// addFormer tries to open the former stores that are not open yet, and reports whether it opened any.
func (s *Stores) addFormer(ctx context.Context) (added bool) {
	before := len(s.open)
	for _, url := range s.urls() {
		if _, err := s.add(ctx, url); err != nil && ctx.Err() == nil && time.Since(s.complained[url]) >= maxSweepInterval {
			s.complained[url] = time.Now()
			s.Logger.Error("a store that payloads were in cannot be opened: those that are there have to wait, and so may links and names; "+
				"if it is lost, bring it back empty",
				"store", url, "error", err)
		}
	}
	return len(s.open) > before
}

// reopen retries the stores that could not be opened or tested earlier.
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

// add opens the store at url unless it is already open, and returns its ID. If the Ledger shows that the store was used before, add does
// not recreate a missing folder or bucket. The new one would be empty, and the store's payloads would look lost.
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

// remember records url in the Ledger as the current store. Call it before writing to that store. If the store could not be opened yet, url
// goes into s.unproven instead. The store may not exist yet, and s.add would refuse to create it once it is in the Ledger.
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

// Follow opens the stores that another process has listed in the Ledger, and closes the stores that are no longer listed. It
// never writes to the Ledger.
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

// Run periodically deletes expired payloads and closes former stores that have become empty, until ctx ends.
func (s *Stores) Run(ctx context.Context, oldest claimcheck.Oldest) {
	every := min(max(s.TTL/sweepShare, minSweepInterval), maxSweepInterval)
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

// forget closes the former stores that are empty, and removes them from the Ledger.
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
	if id != s.current { // never close the current store, which an old URL may also point to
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

// empty reports whether a former store is empty and no process still writes to it.
func (s *Stores) empty(ctx context.Context, id string) (bool, error) {
	if s.Unused != nil {
		// Check for writers first. Otherwise a payload could arrive after the store was found empty.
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

// Close closes the stores. All reads and writes of payloads through s.Room() must have ended.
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
