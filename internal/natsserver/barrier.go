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

// This file prevents message loss in a NATS cluster. With interest retention, a replica drops a message if it knows of no consumer for it.
// But messages and new consumers reach a server through two independent Raft logs. A server that was down or slow may thus get a message
// before its consumer, drop the message, and still count as up to date. If that server later leads the consumer, the message is lost. So a
// barrier pauses the replica in two cases:
//
//   - After creating a consumer, a client publishes a marker message. The replica pauses there until its server has that consumer.
//   - At startup or at a snapshot, the replica may have missed markers. It pauses until its server has all the stream's consumers.
//
// A paused member still writes its Raft log and votes, so the other members are not blocked.

const (
	// monitorStarts is the server's debug message just before a replica applies its first entry.
	monitorStarts = "Starting stream monitor for '%s > %s' [%s]"
	// A marker is a message that announces a new consumer. Its subject contains markToken, and its payload is markPrefix + markFormat.
	markToken  = ".anchor."
	markPrefix = "new consumer "
	markFormat = "%s %d\n"
	// barrierTimeout is how long a stream may be paused before this server logs a warning and steps down as the stream's leader.
	barrierTimeout = 10 * time.Second
)

// Mark returns the body of a message that announces a new consumer to the stream's replicas. Publish it before the first message for that
// consumer.
func Mark(consumer string, created time.Time) []byte {
	return fmt.Appendf(nil, markPrefix+markFormat, consumer, created.UnixNano())
}

// ConsumerNames asks the cluster's leader for the consumers of a stream.
type ConsumerNames func(ctx context.Context, stream string) ([]string, error)

// Barriers keeps a NATS stream replica from dropping messages for consumers that its server has not heard of yet, by pausing the replica
// until it has. It hooks in through debug log messages. Install it as the server's logger, with debug on, before the server starts.
type Barriers struct {
	server.Logger
	server *server.Server
	names  ConsumerNames
	log    *slog.Logger

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// barrierVersions lists the server versions on which a three-member store has passed the tests with SIDESTEP_LONG=1. Even a patch
// release could reword the monitorStarts message, and the store would then silently lose records.
var barrierVersions = []string{"2.15.4"}

// CheckBarriers returns an error if Barriers has not been tested with the given server version.
func CheckBarriers(version string) error {
	if slices.Contains(barrierVersions, version) {
		return nil
	}
	return fmt.Errorf("a store of several members is safe only with nats-server %s, and this program has %s: build it with the former, or use a NATS cluster of your own",
		strings.Join(barrierVersions, " or "), version)
}

// NewBarriers returns a Barriers that forwards the server's log messages, except debug messages, to the given server.Logger.
func NewBarriers(s *server.Server, names ConsumerNames, next server.Logger, log *slog.Logger) *Barriers {
	ctx, cancel := context.WithCancel(context.Background())
	return &Barriers{Logger: next, server: s, names: names, log: log, ctx: ctx, cancel: cancel}
}

// Close stops the barriers' goroutines. Call it after the server has shut down.
func (all *Barriers) Close() {
	all.cancel()
	all.running.Wait()
}

// Debugf installs a barrier when the server logs that a replica is starting. No other hook runs before the replica applies entries.
func (all *Barriers) Debugf(format string, v ...any) {
	if format != monitorStarts {
		return
	}
	if err := reach(func() { all.install(v[1].(string), v[2].(string)) }); err != nil {
		all.log.Error("this member may drop the records of new subscriptions", "reason", err)
	}
}

// barrier pauses one stream replica. It hides the pending Raft entries by moving the apply queue's read position past them. The entries
// must stay in the queue, so that the server can still discard them if it reverts to a snapshot.
type barrier struct {
	*Barriers
	stream string
	node   server.RaftNode

	mu       *sync.Mutex // the apply queue's own mutex; guards the fields below
	entries  *[]*server.CommittedEntry
	position *int
	signal   chan struct{} // wakes the queue's reader
	awaited  []marker      // consumers to wait for; entries stay hidden until this is empty
}

// marker names a consumer that this server must know before a paused replica may continue. The zero value means all of the stream's
// consumers.
type marker struct {
	consumer string
	created  int64 // Unix nanoseconds; distinguishes consumers that reuse a name
}

func (all *Barriers) install(stream, group string) {
	node := raftNode(all.server, group)
	if node == nil {
		return // the replica has already been stopped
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
	if *size == nil { // Install only once: a non-nil size callback means that the queue already has a barrier.
		*size, *b.position = b.inspect, len(*b.entries)
		b.await(marker{})
	}
}

// inspect pauses the replica when a Raft entry announces a new consumer. We install it as the apply queue's callback for measuring entries,
// only so that it sees each entry. The queue calls it before each append, with b.mu held.
func (b *barrier) inspect(committed *server.CommittedEntry) uint64 {
	if committed != nil {
		for _, e := range committed.Entries {
			if m, ok := markerIn(e); ok {
				b.await(m)
			}
		}
	}
	if len(b.awaited) > 0 {
		*b.position = len(*b.entries) + 1
	}
	return 0
}

func markerIn(e *server.Entry) (m marker, ok bool) {
	const subjectAt = 19 // byte offset of the subject, which follows the operation, sequence, time and subject length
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
	var read marker // scanning into m would make it escape to the heap on every call
	_, err := fmt.Fscanf(bytes.NewReader(text), markFormat, &read.consumer, &read.created)
	return read, err == nil
}

// await adds a marker to wait for, and starts the run goroutine if needed. b.mu must be held.
func (b *barrier) await(m marker) {
	if b.awaited = append(b.awaited, m); len(b.awaited) == 1 {
		b.running.Go(b.run)
	}
}

// run waits until this server knows all the consumers in b.awaited, and then resumes the replica.
func (b *barrier) run() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.awaited) > 0 {
		markers, arrived := b.awaited, true
		b.mu.Unlock()
		if err := reach(func() { arrived = b.waitFor(markers) }); err != nil {
			b.log.Error("this member may drop the records of new subscriptions", "reason", err)
		}
		b.mu.Lock()
		if !arrived {
			return
		}
		b.awaited = b.awaited[len(markers):]
	}
	*b.position = 0
	wake(b.signal)
}

// waitFor blocks until this server has the given consumers. It returns false if the replica is stopped first.
func (b *barrier) waitFor(markers []marker) bool {
	backoff, since := sleep.Backoff{First: 2 * time.Millisecond, Max: 250 * time.Millisecond}, time.Now()
	var cluster *clusterView
	for b.node.State() != server.Closed {
		own, drops := consumersOf(b.server, b.stream)
		lacks := func(m marker) bool { created, has := own[m.consumer]; return !has || created < m.created }
		if !drops || !slices.ContainsFunc(markers, lacks) {
			return true
		}
		// The consumer that we wait for may have been deleted, and would then never arrive. So also stop waiting once this server has all
		// the consumers that the cluster's leader lists.
		if cluster = b.askLeader(cluster); cluster != nil && cluster.reached(b.server, own) {
			return true
		}
		if time.Since(since) > barrierTimeout {
			since = time.Now()
			b.log.Warn("a stream's copy waits until this member knows its consumers", "stream", b.stream)
			_ = b.node.StepDown() // fails harmlessly if this member is not the leader
		}
		if !sleep.For(b.ctx, backoff.Next()) {
			break
		}
	}
	return false
}

// clusterView is a snapshot of a stream's consumers, according to the cluster's leader. A paused replica waits to catch up with it.
type clusterView struct {
	consumers []string
	index     uint64 // last index of the cluster's Raft log at that time
}

// askLeader asks the cluster's leader for the stream's consumers. If the argument is nil, it returns a new snapshot. Otherwise it only
// removes deleted consumers from the given snapshot. On failure it returns its argument.
func (b *barrier) askLeader(known *clusterView) *clusterView {
	ctx, cancel := context.WithTimeout(b.ctx, 2*time.Second) // Time out early, as a cluster without a leader never answers.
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

// reached reports whether server s has all of v's consumers, and has applied the cluster's Raft log up to v.index. Comparing names alone
// could mislead us: a consumer may have been recreated under the same name, or s itself may have supplied an outdated list.
func (v *clusterView) reached(s *server.Server, own map[string]int64) bool {
	last, applied, ok := clusterProgress(s)
	return ok && applied >= min(v.index, last) &&
		!slices.ContainsFunc(v.consumers, func(name string) bool { _, has := own[name]; return !has })
}
