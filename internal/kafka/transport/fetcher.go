package transport

import (
	"context"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/fetch"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Fetcher reads the partitions that one broker leads. It runs a fixed number of fetch loops, called lanes, each with its own connection. A
// lane sends one long poll at a time, which may cover thousands of partitions.
//
//	Set --> queue of partitions to read --> lane 0: timeout 5 s     idle partitions (usually nearly all)
//	                                        lane 1: timeout 1 s     lanes 1 to 5: recently added or active partitions
//	                                        ...
//	                                        lane 5: timeout 10 ms
//
// We need several lanes because a partition cannot be added to a poll that is in flight. With one lane, a partition that we want to read
// now could wait 5 s for that poll to end. With several, it goes to the next free lane. The last lanes have very short timeouts, so one of
// them is always free soon.
//
// Partitions without new records move to lanes with longer timeouts, and end up in lane 0. So an idle process polls only every 5 s.
type Fetcher struct {
	b *Broker

	lanes []*lane
	mu    sync.Mutex
	ready []*PartitionReader
}

// pollWaits holds the long-poll timeout of each of a Fetcher's parallel fetch loops. Long timeouts make idle partitions cheap to watch.
// Short timeouts ensure that some loop is soon free to take on another partition.
var pollWaits = []time.Duration{
	5 * time.Second, time.Second, 200 * time.Millisecond, 50 * time.Millisecond, 20 * time.Millisecond, 10 * time.Millisecond,
}

const (
	// fetchBytes limits the size of a fetch response, unless a single batch is larger.
	fetchBytes = 4 << 20
	// idleLaneLimit is the number of partitions above which the first fetch loop leaves further partitions to other free loops. The first
	// loop polls all idle partitions. One busy partition among them would make Kafka scan them all for every response.
	idleLaneLimit = 128
)

// PartitionReader receives one partition's records from a Fetcher. Call Fetcher.Set to say where to read. The Fetcher then calls Take with
// the records and the offset at which the fetch started. Take may be called twice for the same offset.
type PartitionReader struct {
	Partition
	Take func(f *Fetched, offset int64)

	// The fetcher's lock guards the fields below.
	wants   bool
	offset  int64
	max     int32
	idle    bool // the last poll found nothing
	isReady bool
	polls   [8]pendingPoll // polls in flight for this reader, indexed by lane
}

type pendingPoll struct {
	active bool
	offset int64
}

type lane struct {
	f     *Fetcher
	level int
	wake  chan struct{} // wake-up signal; capacity 1
	// The fetcher's lock guards busy.
	busy    bool
	readers []*PartitionReader

	link    *link
	session int32
	epoch   int32
	sent    map[Partition]fetchTarget
	answer  fetchAnswer
}

func newFetcher(b *Broker) *Fetcher {
	f := &Fetcher{b: b}
	for level := range pollWaits {
		l := &lane{f: f, level: level, wake: make(chan struct{}, 1)}
		f.lanes = append(f.lanes, l)
	}
	for _, l := range f.lanes {
		b.c.goroutines.Go(l.work)
	}
	return f
}

// Set changes whether a reader wants records, from which offset, and how many bytes.
func (f *Fetcher) Set(u *PartitionReader, wants bool, offset int64, maxBytes int32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if u.wants, u.max = wants, maxBytes; u.offset != offset {
		u.offset, u.idle = offset, false
	}
	if wants && !u.beingPolled() {
		f.enqueue(u)
	}
}

// beingPolled reports whether a fetch request for the reader's current offset is already in flight.
func (u *PartitionReader) beingPolled() bool {
	for i := range u.polls {
		if u.polls[i].active && u.polls[i].offset == u.offset {
			return true
		}
	}
	return false
}

func (f *Fetcher) enqueue(u *PartitionReader) {
	if !u.isReady {
		u.isReady = true
		f.ready = append(f.ready, u)
	}
	f.wakeOne(0)
}

// wakeOne wakes one idle fetch loop to serve the waiting readers. It skips the loops before the given index.
func (f *Fetcher) wakeOne(from int) {
	for _, l := range f.lanes[min(from, len(f.lanes)):] {
		if !l.busy {
			select {
			case l.wake <- struct{}{}:
			default:
			}
			return
		}
	}
}

func (l *lane) work() {
	defer l.disconnect()
	life := l.f.b.c.life
	backoff := sleep.Backoff{First: 10 * time.Millisecond, Max: time.Second}
	for {
		requests := l.nextPoll()
		if requests == nil {
			select {
			case <-l.wake:
				continue
			case <-life.Done():
				return
			}
		}
		err := l.poll(life, requests)
		if life.Err() != nil {
			l.finishPoll(nil)
			return
		}
		if err != nil {
			l.disconnect()
			l.f.b.c.brokerLost(l.f.b)
			backoff.Wait(life)
			l.fail()
			continue
		}
		backoff.Reset()
		l.deliver()
	}
}

// nextPoll returns the partitions for this fetch loop's next request. If there are none, it marks the loop as free and returns nil.
func (l *lane) nextPoll() []fetchTarget {
	f := l.f
	f.mu.Lock()
	defer f.mu.Unlock()
	l.busy = true
	offsets := make(map[Partition]int64, len(l.readers)+len(f.ready))
	var requests []fetchTarget
	kept := l.readers[:0]
	add := func(u *PartitionReader) bool {
		if at, ok := offsets[u.Partition]; ok {
			if at != u.offset {
				return false // this poll already fetches the partition at another offset
			}
		} else {
			offsets[u.Partition] = u.offset
			requests = append(requests, fetchTarget{u.Partition, u.offset, u.max})
		}
		u.polls[l.level] = pendingPoll{true, u.offset}
		kept = append(kept, u)
		return true
	}
	// Keep the partitions of the previous request.
	for _, u := range l.readers {
		if !u.wants || u.isReady || u.beingPolled() {
			continue
		}
		if !add(u) {
			u.isReady = true
			f.ready = append(f.ready, u)
		}
	}
	// Add the partitions that no loop is polling.
	later := f.ready[:0]
	busy := l.level == 0 && len(kept) > idleLaneLimit && f.anyFree(1)
	for _, u := range f.ready {
		switch {
		case !u.wants || u.beingPolled():
			u.isReady = false
		case busy, !add(u):
			later = append(later, u)
		default:
			u.isReady = false
		}
	}
	clear(f.ready[len(later):])
	f.ready = later
	// Take over idle partitions from the loops with shorter timeouts.
	for _, higher := range f.lanes[l.level+1:] {
		for _, u := range higher.readers {
			if higher.busy && u.wants && u.idle && u.polls[higher.level].offset == u.offset && !u.polls[l.level].active {
				add(u)
			}
		}
	}
	clear(l.readers[min(len(kept), len(l.readers)):])
	l.readers = kept
	if len(later) > 0 {
		f.wakeOne(0)
	}
	if len(requests) == 0 {
		l.busy = false
	}
	return requests
}

func (f *Fetcher) anyFree(from int) bool {
	for _, l := range f.lanes[from:] {
		if !l.busy {
			return true
		}
	}
	return false
}

// poll sends the fetch request, and waits for the answer.
func (l *lane) poll(life context.Context, requests []fetchTarget) error {
	if l.f.b.hasLeft() {
		return errLeft
	}
	wait := pollWaits[l.level]
	ctx, cancel := context.WithTimeout(life, wait+l.f.b.c.timeout)
	defer cancel()
	if l.link != nil && !l.f.b.mayReuse(l.link) {
		l.disconnect()
	}
	if l.link == nil {
		link, err := l.f.b.c.dialer.connect(ctx, l.f.b.address)
		if err != nil {
			return err
		}
		l.link, l.session, l.epoch, l.sent = link, 0, 0, nil
	}
	r := &fetch.Request{
		ReplicaID: -1, MaxWaitTime: int32(wait.Milliseconds()), MinBytes: 1, MaxBytes: fetchBytes,
		SessionID: l.session, SessionEpoch: l.epoch, IsolationLevel: int8(ReadCommitted),
	}
	l.addChanges(r, requests)
	b, err := l.link.raw(ctx, r)
	if err != nil {
		return err
	}
	if err := parseFetch(b, &l.answer); err != nil {
		return err
	}
	switch e := kafka.Error(l.answer.code); e {
	case 0:
	case kafka.FetchSessionIDNotFound, kafka.InvalidFetchSessionEpoch:
		// The broker forgot the session: the next poll begins another.
		l.session, l.epoch, l.sent = 0, 0, nil
		l.answer.parts = nil
		return nil
	default:
		return ErrorOf(l.answer.code)
	}
	if l.session = l.answer.session; l.session == 0 {
		l.epoch, l.sent = 0, nil
	} else {
		l.epoch = max(1, l.epoch+1)
	}
	return nil
}

// addChanges fills in r's partitions. In a fetch session (KIP-227) the broker remembers the last request, so only changes are sent.
func (l *lane) addChanges(r *fetch.Request, requests []fetchTarget) {
	if l.session == 0 {
		r.Topics = fetchTopics(requests)
		l.sent = make(map[Partition]fetchTarget, len(requests))
		for _, w := range requests {
			l.sent[w.Partition] = w
		}
		return
	}
	var changed []fetchTarget
	wanted := make(map[Partition]struct{}, len(requests))
	for _, w := range requests {
		wanted[w.Partition] = struct{}{}
		if l.sent[w.Partition] != w {
			changed = append(changed, w)
			l.sent[w.Partition] = w
		}
	}
	r.Topics = fetchTopics(changed)
	if len(wanted) == len(l.sent) {
		return
	}
	forgotten := make(map[string][]int32)
	for p := range l.sent {
		if _, ok := wanted[p]; !ok {
			forgotten[p.Topic] = append(forgotten[p.Topic], p.Index)
			delete(l.sent, p)
		}
	}
	for topic, indexes := range forgotten {
		r.ForgottenTopics = append(r.ForgottenTopics, fetch.RequestForgottenTopic{Topic: topic, Partitions: indexes})
	}
}

// deliver passes the fetch response to the readers that are still waiting for those records.
func (l *lane) deliver() {
	for _, h := range l.finishPoll(l.answer.parts) {
		h.reader.Take(h.fetched, h.offset)
	}
}

type unitResult struct {
	reader  *PartitionReader
	fetched *Fetched
	offset  int64
}

// finishPoll ends a fetch request. It pairs each partition's result with the readers that are still waiting at the fetched offset.
func (l *lane) finishPoll(parts []Fetched) []unitResult {
	f := l.f
	f.mu.Lock()
	defer f.mu.Unlock()
	came := make(map[Partition]*Fetched, len(parts))
	for i := range parts {
		if p := &parts[i]; len(p.Records) > 0 || p.Code != 0 {
			came[p.Partition] = p
		}
	}
	var hand []unitResult
	for _, u := range l.readers {
		at := u.polls[l.level]
		u.polls[l.level] = pendingPoll{}
		p := came[u.Partition]
		if current := u.wants && u.offset == at.offset; current && p != nil {
			hand = append(hand, unitResult{u, p, at.offset})
		} else if current {
			u.idle = true
		}
	}
	return hand
}

// fail reports a failed fetch to its readers as LeaderNotAvailable, so that each looks up its partition's leader again.
func (l *lane) fail() {
	f := l.f
	f.mu.Lock()
	units := l.readers
	l.readers = nil
	for _, u := range units {
		u.polls[l.level] = pendingPoll{}
	}
	f.mu.Unlock()
	for _, u := range units {
		u.Take(&Fetched{Partition: u.Partition, Code: int16(kafka.LeaderNotAvailable)}, -1)
	}
}

func (l *lane) disconnect() {
	if l.link != nil {
		l.link.close()
		l.link = nil
	}
}
