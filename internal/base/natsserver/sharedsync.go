package natsserver

import (
	"context"
	"log/slog"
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
// confirmed. A removal may be lost, and its message delivered again. A consumer's position may be ahead of a stream
// that has lost unconfirmed messages; the server sets it back when it starts (consumer.reconcileStateWithStream).

// tendInterval is how long a new stream may sync each write by itself, and about how long a write that nobody waits
// for stays unsynced.
const tendInterval = 250 * time.Millisecond

// ShareSyncs makes the messages that come together share a sync, on a started server with SyncAlways. stop is to be
// called when the server ends. If the server is of another version, a warning is logged and each write is synced.
func ShareSyncs(s *server.Server, log *slog.Logger) (stop func()) {
	if c := s.JetStreamConfig(); c == nil || !c.SyncAlways {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		var gates map[unsafe.Pointer]*gate
		for more := true; more; more = sleep.For(ctx, tendInterval) {
			if err := reach(func() { gates = tend(s, gates, log) }); err != nil {
				log.Warn("the store syncs each write by itself, which is slower", "reason", err)
				return
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// tend gives new streams a gate, and returns the gates of all streams by the address of their fileStore.
func tend(s *server.Server, known map[unsafe.Pointer]*gate, log *slog.Logger) map[unsafe.Pointer]*gate {
	gates := make(map[unsafe.Pointer]*gate, len(known))
	for _, stream := range fileStreamsOf(s) {
		key := stream.files.Addr().UnsafePointer()
		g := known[key]
		if g == nil {
			b := blocksOf(stream.files, log)
			if !stream.outbox.IsValid() || !b.mayShare() {
				continue
			}
			b.takeOver()
			g = installGate(stream.outbox, b)
		}
		gates[key] = g
		g.tend()
	}
	return gates
}
