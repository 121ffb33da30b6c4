package natsbackend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// catalog is the source of truth for which logs exist, and also stores leases. It is a stream with one message per subject.
// Writes are compare-and-swap on the subject's revision, so only one of two concurrent writes succeeds.
type catalog struct {
	names    names
	js       jetstream.JetStream
	stream   jetstream.Stream
	ownStore bool
	replicas int
	maxBytes int64         // size limit of the stream; 0 means unlimited
	limit    time.Duration // timeout of one request
	requests semaphore     // limits concurrent administrative requests
	// supportsTTL is true if the server is believed to expire messages by their TTL (see versions.go).
	supportsTTL atomic.Bool
	fresh       atomic.Bool // no logs existed when this process started or recreated the catalog
	watched     watchedLeases
	hasRemains  func(context.Context, *entry) (bool, error)

	renewing sync.Mutex   // guards the fields "created" and "missing"
	created  time.Time    // when the catalog's stream was created
	founded  time.Time    // when a replicated catalog was created, to detect its replacement; see foundedAt
	missing  time.Time    // when the catalog was first found missing in a cluster
	emptied  func(int)    // called with the number of logs that were lost with the stream
	life     atomic.Int64 // generation, incremented when the catalog is replaced or restored after a purge

	mu    sync.RWMutex
	known map[string]entry    // live and sealed logs, as last seen
	lost  map[string]struct{} // logs that must be recreated; see renew
}

// entry is the catalog's record of a log.
type entry struct {
	Name        string              `json:"name"`
	Incarnation backend.Incarnation `json:"incarnation"`
	Ordered     bool                `json:"ordered,omitempty"`
	State       state               `json:"state"`
	// Unfenced is the State that the log had before DeleteIf blocked writes. It is restored if DeleteIf keeps the log.
	Unfenced state `json:"unfenced,omitempty"`
	// Of identifies the main log that this side log belongs to. It is empty for a main log.
	Of backend.Incarnation `json:"of,omitempty"`
	// Bytes holds the name if it is not valid UTF-8, which a JSON string cannot represent.
	Bytes []byte `json:"bytes,omitempty"`

	grouped  bool // the side log's consumer is known to exist
	reused   bool // this process created the log under a recently deleted name
	revision uint64
	shard    int    // derived from Name
	subject  string // derived from Incarnation
}

// complete sets the derived fields.
func (e *entry) complete(n names) {
	e.shard, e.subject = n.shardOf(e.Name), n.logSubject(e.Incarnation)
}

type state string

const (
	live     state = "live"
	sealed   state = "sealed"
	deleting state = "deleting" // the log's subject, consumers and records are being removed
	deleted  state = "deleted"  // nothing remains
)

// forgetAfter is how long the catalog keeps a deleted log's tombstone. Simply erasing the entry would be unsafe: a killed server may undo
// its last erasure, and bring the log back.
const forgetAfter = time.Hour

// errConflict means that a write lost a race with another process.
var errConflict = errors.New("changed by another process")

func openCatalog(ctx context.Context, n names, js jetstream.JetStream, config *Config) (*catalog, error) {
	c := &catalog{
		names: n, js: js, replicas: config.Replicas, ownStore: config.OwnStore, maxBytes: catalogBytes(config.MaxBytes), limit: config.RequestTimeout,
		requests: make(semaphore, maxAdminRequests), known: make(map[string]entry), lost: make(map[string]struct{}),
	}
	c.life.Store(1)
	var err error
	if c.stream, err = c.ensureStream(ctx); err == nil {
		c.created = c.stream.CachedInfo().Created
		c.names.streams, err = c.streamCount(ctx, config.Streams)
	}
	if err == nil {
		c.founded, err = c.foundedAt(ctx)
	}
	return c, err
}

// ensureStream creates the catalog's stream, or corrects its settings.
func (c *catalog) ensureStream(ctx context.Context) (jetstream.Stream, error) {
	ctx, cancel := context.WithTimeout(ctx, c.limit)
	defer cancel()
	config := jetstream.StreamConfig{
		Name:              c.names.catalogStream(),
		Description:       "Sidestep: which logs there are",
		Subjects:          []string{c.names.catalogStreamSubjects()},
		MaxMsgsPerSubject: 1,
		AllowMsgTTL:       true,
		Replicas:          c.replicas,
	}
	if c.maxBytes > 0 {
		// When the stream is full, reject writes. By default NATS would drop the oldest messages, which describe existing logs.
		config.MaxBytes, config.Discard = c.maxBytes, jetstream.DiscardNew
	}
	s, err := catalogStream(ctx, c.js, c.names, config, c.ownStore)
	if err != nil {
		return nil, adminError("open catalog", err)
	}
	c.supportsTTL.Store(s.CachedInfo().Config.AllowMsgTTL)
	return s, nil
}

// catalogStream returns the catalog's stream. It creates or updates the stream only when necessary, because a server that is
// killed during an update may lose the stream (docs/design/jetstream.md).
func catalogStream(ctx context.Context, js jetstream.JetStream, n names, c jetstream.StreamConfig, keepCopies bool) (jetstream.Stream, error) {
	s, err := js.Stream(ctx, c.Name)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		// If there are streams with records, the catalog was lost. Do not replace it with an empty one, because we would no longer know
		// which log each record belongs to.
		var orphan string
		if orphan, err = anyStream(ctx, js, n.logSubject(">")); err != nil {
			return nil, err
		}
		// Before we report the catalog as lost, look for it once more. Another process may have just created it, and the other stream too.
		s, err = js.Stream(ctx, c.Name)
		if errors.Is(err, jetstream.ErrStreamNotFound) && orphan != "" {
			return nil, fmt.Errorf("stream %s, which says whose records stream %s holds, is gone: see in the broker's log why, and restore it; or, "+
				"to begin anew without those records, delete the streams %s-*: %w", c.Name, orphan, n.prefix, backend.ErrUnavailable)
		}
	}
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound):
	case err != nil:
		return nil, err
	default:
		is := s.CachedInfo().Config
		if keepCopies {
			c.Replicas = max(c.Replicas, is.Replicas)
		}
		supportsTTL := is.AllowMsgTTL || tooOld(js.Conn().ConnectedServerVersion()) != nil
		bounded := c.MaxBytes == 0 || is.MaxBytes == c.MaxBytes
		if slices.Equal(is.Subjects, c.Subjects) && is.MaxMsgsPerSubject == c.MaxMsgsPerSubject && supportsTTL && bounded && is.Replicas == c.Replicas {
			return s, nil
		}
	}
	return putStream(ctx, js, c)
}

// anyStream returns the name of a stream whose subjects match subject, or "" if there is none.
func anyStream(ctx context.Context, js jetstream.JetStream, subject string) (name string, err error) {
	list := js.StreamNames(ctx, jetstream.WithStreamListSubject(subject))
	for n := range list.Name() { // drain the channel so that the lister's goroutine exits
		name = n
	}
	return name, list.Err()
}

// lookup returns a log's cached entry, and queries the broker only on a cache miss. It returns ErrNotFound if the log does not
// exist or is being deleted, and ErrLost if the log must be recreated.
func (c *catalog) lookup(ctx context.Context, log string) (entry, error) {
	if e, ok := c.lastSeen(log); ok {
		return e, nil
	}
	return c.fetch(ctx, log)
}

func (c *catalog) lastSeen(log string) (entry, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	e, ok := c.known[log]
	return e, ok
}

// probable returns the entry of a log that EnsureLog is about to create. If the catalog was empty at startup and we have not seen the log
// since, it reports the log as missing without asking the server. If the log does exist, creating it fails safely with errConflict.
func (c *catalog) probable(ctx context.Context, log string) (entry, error) {
	if _, seen := c.lastSeen(log); c.fresh.Load() && !seen {
		return entry{Name: log, State: deleted}, nil
	}
	return c.read(ctx, log)
}

// liveIn returns the cached entries of the shard's live logs.
func (c *catalog) liveIn(shard int) (logs []entry) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, e := range c.known {
		if e.shard == shard && e.State == live {
			logs = append(logs, e)
		}
	}
	return logs
}

// fetch reads the entry of a log from the broker. It returns the same errors as lookup.
func (c *catalog) fetch(ctx context.Context, log string) (entry, error) {
	// A log that the server has lost must yield ErrLost, not ErrNotFound. Checking the "lost" flag only after the read would be a race: our
	// read finds nothing, EnsureLog recreates the log and clears the flag, and we return ErrNotFound.
	wasLost := c.isLost(log)
	e, err := c.read(ctx, log)
	if err != nil {
		return entry{}, err
	}
	if wasLost || c.isLost(log) {
		return entry{}, fmt.Errorf("log %q: %w", log, backend.ErrLost)
	}
	if e.State != live && e.State != sealed {
		return entry{}, fmt.Errorf("log %q: %w", log, backend.ErrNotFound)
	}
	return e, nil
}

// read fetches a log's entry from the broker, whatever its state. A log without an entry is reported as deleted.
func (c *catalog) read(ctx context.Context, log string) (entry, error) {
	before, seen := c.lastSeen(log)
	m, err := c.last(ctx, c.names.logEntry(log))
	if err == nil && m.Sequence == 0 {
		if seen {
			if err := c.renew(ctx); err != nil {
				return entry{}, err
			}
			if _, same := c.lastSeen(log); same { // still the same catalog stream, so the entry may have been purged: write it back
				if restored, err := c.restore(ctx, before); err != nil {
					return entry{}, err
				} else if restored {
					return c.read(ctx, log)
				}
			}
			c.lose(log)
		}
		return entry{Name: log, State: deleted}, nil
	}
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		if err := c.renew(ctx); err != nil {
			return entry{}, err
		}
	}
	if err != nil {
		return entry{}, adminError("read catalog", err)
	}
	var e entry
	if err := json.Unmarshal(m.Data, &e); err != nil {
		return entry{}, fmt.Errorf("catalog entry of log %q: %w", log, err)
	}
	e.Name, e.revision = log, m.Sequence // use the caller's name, because JSON mangles names that are not UTF-8
	e.complete(c.names)
	if seen && e.Incarnation != before.Incarnation {
		if err := c.renew(ctx); err != nil {
			return entry{}, err
		}
	}
	c.remember(e)
	return e, nil
}

// revisionOf returns the revision of a subject of the catalog, 0 if it has no message.
func (c *catalog) revisionOf(ctx context.Context, subject string) (uint64, error) {
	m, err := c.last(ctx, subject)
	return m.Sequence, adminError("read catalog", err)
}

// last returns the message of a subject of the catalog, or the zero value if there is none.
func (c *catalog) last(ctx context.Context, subject string) (jetstream.RawStreamMsg, error) {
	m, err := ask(ctx, c.requests, c.limit, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
		return c.stream.GetLastMsgForSubject(ctx, subject)
	})
	if err == nil {
		return *m, nil
	}
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		err = nil
	}
	return jetstream.RawStreamMsg{}, err
}

func (c *catalog) remember(e entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, lost := c.lost[e.Name]
	if (e.State == live || e.State == sealed) && !lost {
		if was := c.known[e.Name]; was.Incarnation == e.Incarnation {
			e.grouped = e.grouped || was.grouped
		}
		c.known[e.Name] = e
	} else {
		delete(c.known, e.Name)
	}
}

// noteGroup caches the fact that a side log's JetStream consumer exists, so that we need not ask the server again.
func (c *catalog) noteGroup(e entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now, ok := c.known[e.Name]; ok && now.Incarnation == e.Incarnation {
		now.grouped = true
		c.known[e.Name] = now
	}
}

// write stores e and returns it with its new revision. It returns errConflict if the stored revision is no longer e.revision.
// Revision 0 requires that no entry exists yet.
func (c *catalog) write(ctx context.Context, e entry) (entry, error) {
	if !utf8.ValidString(e.Name) {
		e.Bytes = []byte(e.Name)
	}
	data, err := json.Marshal(e)
	if err != nil {
		return e, err
	}
	var o []jetstream.PublishOpt
	if e.State == deleted {
		o = append(o, jetstream.WithMsgTTL(forgetAfter))
	}
	e.complete(c.names)
	end, err := c.requests.take(ctx)
	if err != nil {
		return e, err
	}
	defer end()
	if e.revision, err = c.put(ctx, c.names.logEntry(e.Name), data, e.revision, o...); err == nil {
		c.remember(e)
	}
	return e, err
}

// put publishes data to subject if the subject is still at the given revision, and otherwise returns errConflict.
func (c *catalog) put(ctx context.Context, subject string, data []byte, revision uint64, o ...jetstream.PublishOpt) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, c.limit)
	defer cancel()
	a, err := c.js.Publish(ctx, subject, data, append(o, jetstream.WithExpectLastSequencePerSubject(revision))...)
	if hasCode(err, codeWrongLastSequence) || hasCode(err, codeWrongLastConstant) {
		return 0, errConflict
	}
	if err != nil {
		return 0, adminError("write catalog", err)
	}
	return a.Sequence, nil
}

// lease is a lock shared between processes and stored in the catalog. It expires unless it is renewed within ttl.
type lease struct {
	c        *catalog
	subject  string
	holder   []byte
	ttl      time.Duration
	revision uint64
	until    time.Time // expiry by the local clock, counted from before the request was sent
	other    overdue
	local    *localLeases // if set, the lease is kept there and not in the catalog
}

// acquire takes or renews the lease. It returns errConflict if another process holds the lease. In that case l.held() is false
// until a later acquire succeeds.
func (l *lease) acquire(ctx context.Context) error {
	if l.local != nil {
		return l.local.acquire(l)
	}
	began := time.Now()
	r, err := l.c.put(ctx, l.subject, l.holder, l.revision, jetstream.WithMsgTTL(l.ttl))
	if errors.Is(err, errConflict) {
		l.revision, l.until = 0, time.Time{}
		if over := l.other.check(ctx, l.c, l.subject); over != 0 {
			began = time.Now()
			r, err = l.c.put(ctx, l.subject, l.holder, over, jetstream.WithMsgTTL(l.ttl))
		}
	}
	if err != nil {
		return err
	}
	l.revision, l.until = r, began.Add(l.ttl)
	return nil
}

// held reports whether we are certain to still hold the lease.
func (l *lease) held() bool { return l.revision != 0 && time.Now().Before(l.until) }

// release gives up the lease, or stops waiting for it. We may take over another process's lease after watching it go unrenewed for a full
// TTL. If we were still watching, release saves that timer, so that our next attempt can continue it.
func (l *lease) release(ctx context.Context) {
	if l.local != nil {
		l.local.release(l)
		return
	}
	if l.revision == 0 {
		l.c.watched.leave(l.subject, l.other)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, l.c.limit)
	defer cancel()
	// Delete by sequence, so that another holder's lease is never removed. If this fails, the lease expires by its TTL.
	_ = l.c.stream.DeleteMsg(ctx, l.revision)
	l.revision, l.until = 0, time.Time{}
}

// clearLeases deletes all leases. Call it only when all holders are known to be dead.
func (c *catalog) clearLeases(ctx context.Context) error {
	err := c.stream.Purge(ctx, jetstream.WithPurgeSubject(c.names.lease(">")))
	return adminError("clear leases", err)
}
