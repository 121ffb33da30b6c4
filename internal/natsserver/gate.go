package natsserver

import (
	"reflect"
	"slices"
	"sync"
	"time"
	"unsafe"
)

// gate holds back a stream's confirmations and deliveries until the stream's messages are on disk. Both pass through the stream's
// outbox, a queue that calls a size function for each entry and rejects oversized entries. The gate installs itself as that
// function: it saves each entry, reports the entry as too large, and appends it to the outbox after the sync.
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

// The outbox rejects entries larger than outboxLimit. To keep an entry out, the gate reports the constant "refused" as its size.
const (
	outboxLimit = 1
	refused     = 2
)

// A message is synced at once, without batching, if its stream has been idle for long enough. That idle time is the last sync's duration
// times the number of messages in it, because a large batch suggests that more will follow. longestPause caps the multiplier.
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

// hold is the outbox's size callback. It holds an entry back unless the entry's message is already synced. The caller has locked g.mu.
func (g *gate) hold(entry unsafe.Pointer) uint64 {
	allSynced := g.last > 0 && g.last <= g.synced
	if !g.running && (g.layout.deliversUpTo(entry, g.synced) || allSynced && g.layout.confirms(entry)) {
		return 0
	}
	g.held, g.busy = append(g.held, entry), true
	g.start()
	return refused
}

// stored is called for each message before the stream confirms it. An isolated message is synced inline, which avoids the latency
// of waking and scheduling another goroutine.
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

// tend starts a sync if the stream is idle and has unsynced deletions. It reports whether the stream was busy since the last
// call. A busy stream needs no extra sync, because its next message causes one.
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

// syncOnce syncs and then releases the entries that were waiting. g.mu must be held, and is unlocked during the sync.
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

// takeCovered moves the deliveries of already synced messages from g.held to the given slice, so that they need not wait for another sync.
// A delivery may overtake publish confirmations, but any other waiting entry blocks the deliveries behind it.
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

// deliversUpTo reports whether an entry delivers a message with the given sequence or a lower one.
func (l entryLayout) deliversUpTo(entry unsafe.Pointer, last uint64) bool {
	sequence := *(*uint64)(unsafe.Add(entry, l.sequence))
	return l.ofConsumer(entry) && sequence > 0 && sequence <= last
}

// confirms reports whether an entry is a publish confirmation. Unlike the status of a pull request, a confirmation has no headers.
func (l entryLayout) confirms(entry unsafe.Pointer) bool {
	return !l.ofConsumer(entry) && len(*(*[]byte)(unsafe.Add(entry, l.headers))) == 0
}
