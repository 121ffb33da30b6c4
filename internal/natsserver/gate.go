package natsserver

import (
	"reflect"
	"slices"
	"sync"
	"time"
	"unsafe"
)

// gate holds back the confirmations and deliveries of a stream until the stream's messages are on the disk. All of
// them pass the stream's outbox, a queue that can ask a function for the size of each entry, and refuses entries that
// are too large. The gate is that function: it keeps the entry, has it refused, and appends it after the sync.
type gate struct {
	blocks *blocks
	layout entryLayout

	mu     *sync.Mutex       // the outbox's; guards the fields below
	outbox *[]unsafe.Pointer // of *jsPubMsg
	signal chan struct{}     // wakes the outbox's reader

	held, spare []unsafe.Pointer
	last        uint64    // the last sequence that the stream has stored; 0: not known
	synced      uint64    // the last sequence that is known to be on the disk
	aloneFrom   time.Time // a message that comes later is taken to come alone
	running     bool      // a sync is under way, or about to be
	busy        bool      // an entry was held or a message stored since tend was last called
	tidy        bool      // the next sync includes the writes that nobody waits for
}

// The outbox takes entries up to outboxLimit, and the gate says that each has the size refused.
const (
	outboxLimit = 1
	refused     = 2
)

// A message comes alone after a pause. The more messages have shared the last sync, the likelier are others to follow:
// the pause is the time of that sync for each of them, and at most longestPause such times.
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

// hold is called by the outbox for each entry, with g.mu held.
func (g *gate) hold(entry unsafe.Pointer) uint64 {
	allSynced := g.last > 0 && g.last <= g.synced
	if !g.running && (g.layout.deliversUpTo(entry, g.synced) || allSynced && g.layout.confirms(entry)) {
		return 0
	}
	g.held, g.busy = append(g.held, entry), true
	g.start()
	return refused
}

// stored is called by the stream for each message, before it confirms that. A message that comes alone is synced
// right here: another goroutine would first have to be woken, and would wait its turn behind the message's steps.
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

// tend syncs the removals of a stream that has come to rest. A busy stream syncs them with its next message.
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

// start sees to it that run runs. With g.mu held.
func (g *gate) start() {
	if !g.running {
		g.running = true
		go g.run()
	}
}

// run syncs and lets entries pass until none is held. The entries that come during one sync share the next.
func (g *gate) run() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for len(g.held) > 0 || g.tidy {
		g.syncOnce()
	}
	g.running = false
}

// syncOnce lets the entries pass that are held now. With g.mu held, which it gives up during the sync.
func (g *gate) syncOnce() {
	entries, tidy := g.held, g.tidy
	g.held, g.tidy = g.spare, false
	g.mu.Unlock()
	began := time.Now()
	synced, err := g.blocks.sync(tidy)
	g.mu.Lock()
	if err == nil { // after an error the stream is silent, as after one of its own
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

// takeCovered moves the held deliveries whose messages are synced to the end of entries. They follow their
// confirmations by a moment, and would wait for one more sync. They overtake confirmations, and nothing else.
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

// entryLayout has the offsets of fields in an entry of the outbox. Package reflect would be too slow for each entry.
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

// deliversUpTo reports whether an entry delivers a message whose sequence is last or less.
func (l entryLayout) deliversUpTo(entry unsafe.Pointer, last uint64) bool {
	sequence := *(*uint64)(unsafe.Add(entry, l.sequence))
	return l.ofConsumer(entry) && sequence > 0 && sequence <= last
}

// confirms reports whether an entry answers a publisher. The status of a request for messages has headers.
func (l entryLayout) confirms(entry unsafe.Pointer) bool {
	return !l.ofConsumer(entry) && len(*(*[]byte)(unsafe.Add(entry, l.headers))) == 0
}
