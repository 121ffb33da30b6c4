package natsserver

import (
	"reflect"
	"slices"
	"sync"
	"time"
	"unsafe"
)

// gate delays a stream's publish acks and deliveries until their messages are on disk. NATS sends both through the stream's outbox, a
// queue that rejects entries which a callback reports as too large. The gate abuses that callback: it keeps each entry, has the queue
// reject it, and enqueues it itself after the fsync.
type gate struct {
	blocks *blocks
	layout entryLayout

	mu     *sync.Mutex       // the outbox's own mutex; guards the fields below
	outbox *[]unsafe.Pointer // the elements are *jsPubMsg
	signal chan struct{}     // wakes the outbox's reader

	held, spare []unsafe.Pointer
	last        uint64    // the last sequence that the stream has stored, or 0 if unknown
	synced      uint64    // the last sequence that is known to be on the disk
	aloneFrom   time.Time // a message stored after this time is synced immediately, without batching
	running     bool      // a sync is running or about to start
	busy        bool      // an entry was held or a message stored since tend was last called
	tidy        bool      // the next sync must also cover removals, which no client waits for
}

// We limit the size of the stream's send queue to outboxLimit. To make the queue reject a message, we report its size as "refused".
const (
	outboxLimit = 1
	refused     = 2
)

// A message on an idle stream is synced at once, not batched. After a large batch, more messages are likely, so the stream takes longer to
// count as idle. If the last fsync took 2 ms and covered 5 messages, the stream is idle after 5 * 2 ms. longestPause caps the multiplier.
const longestPause = 16

func installGate(outbox reflect.Value, b *blocks) *gate {
	queue := field(outbox, "ipQueue").Elem()
	entries, size, limit := field(queue, "elts"), field(queue, "calc"), pointer[uint64](queue, "msz")
	entry := entries.Type().Elem()
	if entry.Kind() != reflect.Pointer ||
		size.Type() != reflect.FuncOf([]reflect.Type{entry}, []reflect.Type{reflect.TypeFor[uint64]()}, false) {
		panic("the outbox of a stream is of another type")
	}
	g := &gate{
		blocks: b,
		layout: layoutOf(entry.Elem()),
		mu:     pointer[sync.Mutex](queue, "Mutex"),
		outbox: (*[]unsafe.Pointer)(entries.Addr().UnsafePointer()),
		signal: *pointer[chan struct{}](queue, "ch"),
	}
	b.afterStoring(g.stored)
	g.mu.Lock()
	defer g.mu.Unlock()
	*(*func(unsafe.Pointer) uint64)(size.Addr().UnsafePointer()), *limit = g.hold, outboxLimit
	b.gated.Store(true)
	return g
}

// hold delays an outgoing ack or delivery until its message is on disk. The stream's outbox calls it, with g.mu held, to get an entry's
// size. Returning refused keeps the entry out of the outbox.
func (g *gate) hold(entry unsafe.Pointer) uint64 {
	allSynced := g.last > 0 && g.last <= g.synced
	if !g.running && (g.layout.deliversUpTo(entry, g.synced) || allSynced && g.layout.confirms(entry)) {
		return 0
	}
	g.held, g.busy = append(g.held, entry), true
	g.start()
	return refused
}

// stored is called for each new message before the stream sends the publish ack. If the stream was idle, it runs the fsync right here,
// which is faster than waking another goroutine.
func (g *gate) stored(sequence uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last, g.busy = sequence, true
	if g.running || time.Now().Before(g.aloneFrom) {
		return
	}
	g.running = true
	g.syncOnce()
	if g.running = false; len(g.held) > 0 || g.tidy {
		g.start()
	}
}

// tend starts an fsync if an idle stream has deletions that are not on disk yet. On a busy stream, the fsyncs for new messages cover them.
// tend reports whether the stream was busy since the last call: it stored a message, or had output waiting for an fsync.
func (g *gate) tend() (busy bool) {
	unsynced := g.blocks.wantTending()
	g.mu.Lock()
	defer g.mu.Unlock()
	if unsynced && !g.busy {
		g.tidy = true
		g.start()
	}
	busy, g.busy = g.busy, false
	return busy
}

// start starts the run goroutine unless a sync is already running. g.mu must be held.
func (g *gate) start() {
	if !g.running {
		g.running = true
		go g.run()
	}
}

// run syncs and releases entries until none are waiting. Entries that arrive during one sync share the next.
func (g *gate) run() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for len(g.held) > 0 || g.tidy {
		g.syncOnce()
	}
	g.running = false
}

// syncOnce syncs the stream's files, then sends the acks and deliveries that waited. g.mu must be held, and is unlocked during the sync.
func (g *gate) syncOnce() {
	entries, tidy := g.held, g.tidy
	g.held, g.tidy = g.spare, false
	g.mu.Unlock()
	began := time.Now()
	synced, err := g.blocks.sync(tidy)
	g.mu.Lock()
	if err == nil { // Send the responses only if the sync succeeded. The server, too, sends none after a write error.
		if synced > g.synced {
			g.aloneFrom = time.Now().Add(time.Since(began) * time.Duration(min(synced-g.synced, longestPause)))
		}
		g.synced = synced
		entries = g.takeCovered(entries)
		g.pass(entries)
	}
	clear(entries)
	g.spare = entries[:0]
}

// takeCovered looks at the deliveries that were queued during the last fsync. Those whose messages are already on disk need not wait for
// the next fsync, so it moves them from g.held to the result. A delivery may overtake queued publish acks, but nothing else.
func (g *gate) takeCovered(entries []unsafe.Pointer) []unsafe.Pointer {
	overtaking := true
	g.held = slices.DeleteFunc(g.held, func(entry unsafe.Pointer) bool {
		if overtaking && g.layout.deliversUpTo(entry, g.synced) {
			entries = append(entries, entry)
			return true
		}
		overtaking = overtaking && g.layout.confirms(entry)
		return false
	})
	return entries
}

func (g *gate) pass(entries []unsafe.Pointer) {
	*g.outbox = append(*g.outbox, entries...)
	wake(g.signal)
}

// entryLayout holds the field offsets of an outbox entry, because using reflect on every entry would be too slow.
type entryLayout struct{ consumer, sequence, headers uintptr }

func layoutOf(entry reflect.Type) entryLayout {
	v := reflect.New(entry).Elem()
	if field(v, "o").Kind() != reflect.Pointer {
		panic("the entries of a stream's outbox are of another type")
	}
	offset := func(p unsafe.Pointer) uintptr { return uintptr(p) - uintptr(v.Addr().UnsafePointer()) }
	return entryLayout{
		consumer: offset(field(v, "o").Addr().UnsafePointer()),
		sequence: offset(unsafe.Pointer(pointer[uint64](v, "seq"))),
		headers:  offset(unsafe.Pointer(pointer[[]byte](v, "hdr"))),
	}
}

func (l entryLayout) ofConsumer(entry unsafe.Pointer) bool {
	return *(*unsafe.Pointer)(unsafe.Add(entry, l.consumer)) != nil
}

// deliversUpTo reports whether an outgoing message is a delivery to a consumer, with a sequence number <= last.
func (l entryLayout) deliversUpTo(entry unsafe.Pointer, last uint64) bool {
	sequence := *(*uint64)(unsafe.Add(entry, l.sequence))
	return l.ofConsumer(entry) && sequence > 0 && sequence <= last
}

// confirms reports whether an outgoing message is a publish ack. Status replies to a consumer's fetch look similar, but have headers.
func (l entryLayout) confirms(entry unsafe.Pointer) bool {
	return !l.ofConsumer(entry) && len(*(*[]byte)(unsafe.Add(entry, l.headers))) == 0
}
