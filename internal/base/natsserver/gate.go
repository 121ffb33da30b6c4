package natsserver

import (
	"reflect"
	"slices"
	"sync"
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
	synced      uint64 // the last sequence that is known to be on the disk
	running     bool   // run is
	busy        bool   // an entry was held since tend was last called
	tidy        bool   // the next sync includes the writes that nobody waits for
}

// The outbox takes entries up to outboxLimit, and the gate says that each has the size refused.
const (
	outboxLimit = 1
	refused     = 2
)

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
	g.mu.Lock()
	defer g.mu.Unlock()
	*(*func(unsafe.Pointer) uint64)(size.Addr().UnsafePointer()), *limit = g.hold, outboxLimit
	b.gated.Store(true)
	return g
}

// hold is called by the outbox for each entry, with g.mu held.
func (g *gate) hold(entry unsafe.Pointer) uint64 {
	if !g.running && g.layout.deliversUpTo(entry, g.synced) {
		return 0
	}
	g.held, g.busy = append(g.held, entry), true
	g.start()
	return refused
}

// tend syncs the removals of a stream that has come to rest. A busy stream syncs them with its next message.
func (g *gate) tend() {
	unsynced := g.blocks.wantTending()
	g.mu.Lock()
	defer g.mu.Unlock()
	if unsynced && !g.busy {
		g.tidy = true
		g.start()
	}
	g.busy = false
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
		entries, tidy := g.held, g.tidy
		g.held, g.tidy = g.spare, false
		g.mu.Unlock()
		synced, err := g.blocks.sync(tidy)
		g.mu.Lock()
		if err == nil { // after an error the stream is silent, as after one of its own
			g.synced = synced
			entries = g.takeCovered(entries)
			g.pass(entries)
		}
		clear(entries)
		g.spare = entries[:0]
	}
	g.running = false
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
	select {
	case g.signal <- struct{}{}:
	default:
	}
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
