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

// A request to a callback URL must learn whether its answer came first. If the join's leader is down or lagging, only the inbox log can
// tell. This file indexes that log once for all requests in the process. If each request scanned the log, the scans would starve the leader
// and time out, and the senders' retries would make the log even longer.

const (
	// inboxIndexIdle is how long an unused index is kept.
	inboxIndexIdle = time.Minute
	// An index never forgets an answer, so it is rebuilt now and then to free memory. If its first scan read n records, it is rebuilt after
	// 2*n + inboxIndexSlack records.
	inboxIndexSlack = 10_000
)

// inboxIndexes holds an index for each inbox that is being searched. The zero value is ready to use.
type inboxIndexes struct {
	mu    sync.Mutex
	byLog map[string]*inboxIndex
}

// inboxIndex maps each link to its first answer in an inbox. It may still contain answers that have since been acked.
type inboxIndex struct {
	log  string
	idle *time.Timer

	turn       chan struct{} // locks the fields below; unlike a mutex it lets a request give up
	first      map[join.Key]indexedAnswer
	read       backend.Position
	records    int // number of records read
	maxRecords int // rebuild after this many records, to drop acked answers; 0 until the first scan completes
}

type indexedAnswer struct {
	subject string
	after   backend.Position // position of the preceding record
}

// firstAnswer returns the ID (Part.Subject) of the first answer to the link in an inbox log. If no answer is left there, it returns "own",
// the ID of the answer that the caller stored.
func (all *inboxIndexes) firstAnswer(ctx context.Context, b backend.Backend, log string, link join.Key, own string) (string, error) {
	first, found, err := all.of(log).find(ctx, b, link)
	if err != nil || !found || first.subject == own {
		return own, err
	}
	// The index says that another answer came first, but that answer may have been discarded since. Confirm by reading the inbox itself.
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

// catchUp reads to the end of the inbox. After an error, the next call resumes at the same position.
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
				x.first[p.Key] = indexedAnswer{strings.Clone(p.Subject), x.read} // clone, so that the record can be freed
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
