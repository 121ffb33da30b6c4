package natsserver

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"
	"unsafe"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file lets many messages share one fsync. With SyncAlways, the server does an fsync for every message and every removal, one at a
// time. Replicated streams use a cheaper mode, syncOnFlush, which syncs when a file is replaced but not after an append. ShareSyncs puts
// single-replica streams into that mode and does the fsyncs itself. Publish acks and deliveries wait until their messages are on disk:
//
//	publish --> append to a message file --+--> publish ack -------------+--> wait for the file's fsync (gate.go) --> client
//	                                       '--> delivery to a consumer --'
//
// So no client ever sees a message that a power failure could lose. And a client acks a message only after any message that it published in
// response is on disk. A power failure can still undo a removal, which causes a redelivery. It can also leave a consumer's saved position
// too old (positions.go), or beyond the end of a stream that lost unsynced messages. The server repairs a position beyond the end at
// startup (consumer.reconcileStateWithStream).

// tendInterval is how often ShareSyncs looks for new streams and for unsynced deletions. A new stream syncs every write itself
// until ShareSyncs finds it.
const tendInterval = 250 * time.Millisecond

// powerCutVersions lists the server versions that have passed the store's tests with SIDESTEP_LONG=1. Even a patch release could
// reorder its writes, and a program that imports Sidestep may build with a different server version.
var powerCutVersions = []string{"2.15.4"}

const unshared = "the store syncs each write by itself, which is slower"

// ShareSyncs makes concurrent messages share one fsync on a running server with SyncAlways. Call stop when the server shuts down.
// With an untested server version, ShareSyncs logs a warning and the server keeps syncing every write.
func ShareSyncs(s *server.Server, log *slog.Logger) (stop func()) {
	return shareSyncs(s, server.VERSION, log)
}

func shareSyncs(s *server.Server, version string, log *slog.Logger) (stop func()) {
	if c := s.JetStreamConfig(); c == nil || !c.SyncAlways {
		return func() {}
	}
	if !slices.Contains(powerCutVersions, version) {
		log.Warn(unshared, "reason", "shared syncs were not tested with this version of nats-server", "version", version, "tested", powerCutVersions)
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		var streams map[unsafe.Pointer]tended
		for more := true; more; more = sleep.For(ctx, tendInterval) {
			if err := reach(func() { streams = tend(s, streams, log) }); err != nil {
				log.Warn(unshared, "reason", err)
				return
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// tended holds the state of one stream whose fsyncs we batch.
type tended struct {
	gate      *gate
	positions *positions
}

// tend turns on batched fsyncs for new streams. For all batched streams, it also flushes deletions and lets consumers save their state. It
// returns those streams. Pass that map to the next call.
func tend(s *server.Server, known map[unsafe.Pointer]tended, log *slog.Logger) map[unsafe.Pointer]tended {
	all := make(map[unsafe.Pointer]tended, len(known))
	for _, stream := range fileStreamsOf(s) {
		key := stream.files.Addr().UnsafePointer()
		t, ok := known[key]
		if !ok {
			b := blocksOf(stream.files, log)
			if !stream.outbox.IsValid() || !b.mayShare() {
				continue
			}
			t.positions = positionsOf(stream.files)
			b.takeOver()
			t.gate = installGate(stream.outbox, b)
		}
		all[key] = t
		t.positions.tend(t.gate.tend())
	}
	return all
}
