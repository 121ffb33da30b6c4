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

// With SyncAlways the server syncs after each message and after each removal, one after the other. For streams behind
// a Raft log it has another mode, syncOnFlush: appends are not synced, while every file that replaces another one
// still is. ShareSyncs puts streams of one replica into that mode, and lets nothing leave them that is not on the disk:
//
//	publish --> append to a block --> confirmation --.
//	                  '--> consumer --> delivery ----+--> gate: wait for a sync of the blocks --> client
//
// So no client acts on a message that a power cut can take, and a message is acked only after its successor was
// confirmed. A removal may be lost, and its message delivered again. A consumer's position may be behind
// (positions.go), or ahead of a stream that has lost unconfirmed messages; the server sets it back when it starts
// (consumer.reconcileStateWithStream).

// tendInterval is how long a new stream may sync each write by itself, and about how long a write that nobody waits
// for stays unsynced.
const tendInterval = 250 * time.Millisecond

// powerCutVersions are the versions of the server that have passed the store's tests with SIDESTEP_LONG=1. A patch release
// can keep all fields and change the order of its writes, and a program that imports Sidestep chooses its own.
var powerCutVersions = []string{"2.15.2"}

const unshared = "the store syncs each write by itself, which is slower"

// ShareSyncs makes the messages that come together share a sync, on a started server with SyncAlways. stop is to be
// called when the server ends. If the server is of another version, a warning is logged and each write is synced.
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

// tended is a stream that shares its syncs.
type tended struct {
	gate      *gate
	positions *positions
}

// tend gives new streams a gate, and returns all that have one by the address of their fileStore.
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
