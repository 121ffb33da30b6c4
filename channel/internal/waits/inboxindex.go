package waits

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// While the leader is away or behind, every request for a link has to find the link's first answer in the inbox. If each read
// the inbox by itself, the reads would starve the leader and time out, and the repeated requests would lengthen the inbox.
// So the requests of a process share an index.

const (
	// inboxIndexIdle is how long an index outlasts its last request.
	inboxIndexIdle = time.Minute
	// inboxIndexSlack is how many records an index reads at least before it begins anew.
	inboxIndexSlack = 10_000
)

// inboxIndexes has an index for each inbox that is being searched. The zero value has none.
type inboxIndexes struct {
	mu    sync.Mutex
	byLog map[string]*inboxIndex
}

// inboxIndex knows the first answer of each link in an inbox, and some answers that were settled since it has read them.
type inboxIndex struct {
	log  string
	idle *time.Timer

	turn       chan struct{} // locks the fields below; unlike a mutex it lets a request give up
	first      map[join.Key]indexedAnswer
	read       backend.Position
	records    int // that were read
	maxRecords int // of records, before it begins anew to forget the settled answers; 0 until it has reached the inbox's end
}

type indexedAnswer struct {
	subject string
	after   backend.Position // of the record before
}

// firstAnswer returns the Subject of the first answer that an inbox has for a link. own is the Subject of an answer that was stored
// there, and is returned if none is left.
func (all *inboxIndexes) firstAnswer(ctx context.Context, b backend.Backend, log string, link join.Key, own string) (string, error) {
	first, found, err := all.of(log).find(ctx, b, link)
	if err != nil || !found || first.subject == own {
		return own, err
	}
	// That answer may have been settled without a verdict, as when it came before a call that failed.
	for rec, err := range records.All(ctx, b, log, first.after) {
		if err != nil {
			return "", err
		}
		if p, ok := join.PartOf(&rec.Record); ok && p.Key == link && p.IsAnswer() {
			return p.Subject, nil
		}
	}
	return own, nil
}

func (all *inboxIndexes) of(log string) *inboxIndex {
	all.mu.Lock()
	defer all.mu.Unlock()
	if x := all.byLog[log]; x != nil {
		x.idle.Reset(inboxIndexIdle)
		return x
	}
	if all.byLog == nil {
		all.byLog = make(map[string]*inboxIndex)
	}
	x := &inboxIndex{log: log, turn: make(chan struct{}, 1), first: make(map[join.Key]indexedAnswer)}
	x.idle = time.AfterFunc(inboxIndexIdle, func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		delete(all.byLog, log)
	})
	all.byLog[log] = x
	return x
}

func (x *inboxIndex) find(ctx context.Context, b backend.Backend, link join.Key) (first indexedAnswer, found bool, err error) {
	select {
	case x.turn <- struct{}{}:
		defer func() { <-x.turn }()
	case <-ctx.Done():
		return first, false, errors.Join(ctx.Err(), backend.ErrUnavailable)
	}
	if first, found = x.first[link]; !found {
		err = x.catchUp(ctx, b)
		first, found = x.first[link]
	}
	return first, found, err
}

// catchUp reads to the inbox's end. After an error the next call goes on where this one has stopped.
func (x *inboxIndex) catchUp(ctx context.Context, b backend.Backend) error {
	if x.maxRecords > 0 && x.records > x.maxRecords {
		x.first, x.read, x.records, x.maxRecords = make(map[join.Key]indexedAnswer), backend.Position{}, 0, 0
	}
	for rec, err := range records.All(ctx, b, x.log, x.read) {
		if err != nil {
			return err
		}
		if p, ok := join.PartOf(&rec.Record); ok && p.IsAnswer() {
			if _, known := x.first[p.Key]; !known {
				x.first[p.Key] = indexedAnswer{strings.Clone(p.Subject), x.read} // a copy, or it would keep the record in memory
			}
		}
		x.read = rec.Position()
		x.records++
	}
	if x.maxRecords == 0 {
		x.maxRecords = 2*x.records + inboxIndexSlack
	}
	return nil
}
