package natsserver

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Each replica of a stream with interest retention drops the messages that none of its own consumers wants. Messages come by
// the stream's Raft log and consumers by the cluster's, in no common order. So a member that was away or slow drops confirmed
// messages, counts as current, and passes over them once it leads their consumer. A barrier orders the two logs. It holds back
// a stream's entries
//
//	at a mark, which a client publishes after it has made a consumer,    until the member has that consumer
//	at the start and at a snapshot, which may stand for any marks,       until it has all the stream's consumers
//
// The member still writes its Raft log and votes meanwhile, so the others go on.

const (
	// monitorStarts is the server's debug message just before a replica applies its first entry.
	monitorStarts = "Starting stream monitor for '%s > %s' [%s]"
	// A mark has a subject with markToken, and a payload of markPrefix and markFormat.
	markToken  = ".anchor."
	markPrefix = "new consumer "
	markFormat = "%s %d\n"
	// barrierPatience is how long a stream is held before that is logged, and another member is made its leader.
	barrierPatience = 10 * time.Second
)

// Mark returns the payload of the anchor that has to precede a new consumer's messages.
func Mark(consumer string, created time.Time) []byte {
	return fmt.Appendf(nil, markPrefix+markFormat, consumer, created.UnixNano())
}

// ConsumerNames asks the cluster's leader for the consumers of a stream.
type ConsumerNames func(ctx context.Context, stream string) ([]string, error)

// Barriers gives each replica on a server a barrier. It has to be the server's logger, with debug messages, before the server starts.
type Barriers struct {
	server.Logger
	server *server.Server
	names  ConsumerNames
	log    *slog.Logger

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// barrierVersions are the versions of the server on which a store of three has passed its tests with SIDESTEP_LONG=1. A patch
// release can reword monitorStarts, and the store would then lose records without a sign.
var barrierVersions = []string{"2.15.2"}

// CheckBarriers returns an error unless Barriers were tested with a version of the server.
func CheckBarriers(version string) error {
	if slices.Contains(barrierVersions, version) {
		return nil
	}
	return fmt.Errorf("a store of several members is safe only with nats-server %s, and this program has %s: build it with the former, or use a NATS cluster of your own",
		strings.Join(barrierVersions, " or "), version)
}

// NewBarriers returns Barriers that pass the server's log on to next, without debug messages.
func NewBarriers(s *server.Server, names ConsumerNames, next server.Logger, log *slog.Logger) *Barriers {
	ctx, cancel := context.WithCancel(context.Background())
	return &Barriers{Logger: next, server: s, names: names, log: log, ctx: ctx, cancel: cancel}
}

// Close is to be called after the server has ended.
func (all *Barriers) Close() {
	all.cancel()
	all.running.Wait()
}

// Debugf installs a barrier. The server makes no other call between starting a replica and filling it.
func (all *Barriers) Debugf(format string, v ...any) {
	if format != monitorStarts {
		return
	}
	if err := reach(func() { all.install(v[1].(string), v[2].(string)) }); err != nil {
		all.log.Error("this member may drop the records of new subscriptions", "reason", err)
	}
}

// barrier hides the entries in a replica's queue by moving the read position behind them. They stay in the queue, as the
// server empties it when it goes back to a snapshot.
type barrier struct {
	*Barriers
	stream string
	node   server.RaftNode

	mu       *sync.Mutex // the queue's; guards the fields below
	entries  *[]*server.CommittedEntry
	position *int
	signal   chan struct{} // wakes the queue's reader
	awaited  []mark        // the queue is hidden while there are any
}

// mark is a consumer that a replica needs. The zero mark stands for all consumers.
type mark struct {
	consumer string
	created  int64 // in nanoseconds; an earlier consumer may have had the same name
}

func (all *Barriers) install(stream, group string) {
	node := raftNode(all.server, group)
	if node == nil {
		return // it was stopped meanwhile
	}
	queue := reflect.ValueOf(node.ApplyQ()).Elem()
	b := &barrier{
		Barriers: all, stream: stream, node: node,
		mu: pointer[sync.Mutex](queue, "Mutex"), entries: pointer[[]*server.CommittedEntry](queue, "elts"),
		position: pointer[int](queue, "pos"), signal: *pointer[chan struct{}](queue, "ch"),
	}
	size := pointer[func(*server.CommittedEntry) uint64](queue, "calc")
	b.mu.Lock()
	defer b.mu.Unlock()
	if *size == nil { // else a former reader of this queue has left its barrier
		*size, *b.position = b.inspect, len(*b.entries)
		b.await(mark{})
	}
}

// inspect is called by the queue for the size of each entry that it is about to append, with b.mu held.
func (b *barrier) inspect(committed *server.CommittedEntry) uint64 {
	if committed != nil {
		for _, e := range committed.Entries {
			if m, ok := markIn(e); ok {
				b.await(m)
			}
		}
	}
	if len(b.awaited) > 0 {
		*b.position = len(*b.entries) + 1
	}
	return 0
}

func markIn(e *server.Entry) (m mark, ok bool) {
	const subjectAt = 19 // after the operation, the sequence, the time, and the subject's length
	if e.Type != server.EntryNormal || len(e.Data) < subjectAt {
		return m, e.Type == server.EntrySnapshot
	}
	end := subjectAt + int(binary.LittleEndian.Uint16(e.Data[subjectAt-2:]))
	if end > len(e.Data) || !bytes.Contains(e.Data[subjectAt:end], []byte(markToken)) {
		return m, false
	}
	_, text, ok := bytes.Cut(e.Data[end:], []byte(markPrefix))
	if !ok {
		return m, false
	}
	var read mark // m would move to the heap for every entry
	_, err := fmt.Fscanf(bytes.NewReader(text), markFormat, &read.consumer, &read.created)
	return read, err == nil
}

// await adds a mark. With b.mu held.
func (b *barrier) await(m mark) {
	if b.awaited = append(b.awaited, m); len(b.awaited) == 1 {
		b.running.Go(b.run)
	}
}

// run shows the queue when no marks are left.
func (b *barrier) run() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.awaited) > 0 {
		marks, arrived := b.awaited, true
		b.mu.Unlock()
		if err := reach(func() { arrived = b.waitFor(marks) }); err != nil {
			b.log.Error("this member may drop the records of new subscriptions", "reason", err)
		}
		b.mu.Lock()
		if !arrived {
			return
		}
		b.awaited = b.awaited[len(marks):]
	}
	*b.position = 0
	wake(b.signal)
}

// waitFor reports whether the member has come to have the consumers before the replica was stopped.
func (b *barrier) waitFor(marks []mark) bool {
	backoff, since := sleep.Backoff{First: 2 * time.Millisecond, Max: 250 * time.Millisecond}, time.Now()
	var cluster *clusterView
	for b.node.State() != server.Closed {
		own, drops := consumersOf(b.server, b.stream)
		lacks := func(m mark) bool { created, has := own[m.consumer]; return !has || created < m.created }
		if !drops || !slices.ContainsFunc(marks, lacks) {
			return true
		}
		// A marked consumer may have been deleted since, and never come.
		if cluster = b.askLeader(cluster); cluster != nil && cluster.reached(b.server, own) {
			return true
		}
		if time.Since(since) > barrierPatience {
			since = time.Now()
			b.log.Warn("a stream's copy waits until this member knows its consumers", "stream", b.stream)
			_ = b.node.StepDown() // fails unless it leads
		}
		if !sleep.For(b.ctx, backoff.Next()) {
			break
		}
	}
	return false
}

// clusterView is what the cluster had when its leader first answered. Later consumers have marks of their own.
type clusterView struct {
	consumers []string
	index     uint64 // of the cluster's Raft log
}

// askLeader returns the first view, or the known view without the consumers that were deleted since.
func (b *barrier) askLeader(known *clusterView) *clusterView {
	ctx, cancel := context.WithTimeout(b.ctx, 2*time.Second) // without a leader there is no answer
	defer cancel()
	names, err := b.names(ctx, b.stream)
	switch {
	case err != nil:
	case known != nil:
		known.consumers = slices.DeleteFunc(known.consumers, func(name string) bool { return !slices.Contains(names, name) })
	default:
		if last, _, ok := clusterProgress(b.server); ok {
			return &clusterView{names, last}
		}
	}
	return known
}

// reached reports whether a member has caught up with the view. Names alone would not show a consumer that was made anew, or
// that the member is itself the leader, and behind.
func (v *clusterView) reached(s *server.Server, own map[string]int64) bool {
	last, applied, ok := clusterProgress(s)
	return ok && applied >= min(v.index, last) &&
		!slices.ContainsFunc(v.consumers, func(name string) bool { _, has := own[name]; return !has })
}
