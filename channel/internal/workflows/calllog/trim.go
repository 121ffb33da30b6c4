package calllog

import (
	"context"
	"errors"
	"maps"
	"math"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// This file frees space in the log by acking its oldest records, in order, so that the broker need not track gaps. Entries that are still
// needed are first copied to the end of the log. This is done only if it frees at least as many bytes as it copies.
const (
	// TrimInterval is how often Trim is to be called.
	TrimInterval = 10 * time.Second
	// idlePollInterval is how often an idle log is read, in case another process crashed and left entries in it.
	idlePollInterval = 10 * time.Minute
	// A log with more than maxIdleMarks end markers never counts as idle. Trim rarely reads an idle log, so its index goes stale and the
	// next run must rebuild it. With many markers, that would be slow.
	maxIdleMarks = 1000
	// orphanAge is the age at which a run's entries are dropped if the run was never marked as finished. That happens if the
	// run's record expired, or was acked by an older release.
	orphanAge = 24 * time.Hour
	// Remember is how long the log remembers the end of work that was resumed from a checkpoint. A frozen process may come back and store
	// an outdated copy of such a run. If the log had forgotten the end by then, that copy would be executed again.
	Remember = time.Hour
	// maxMarks limits how many end markers (see Log.Finish) one log keeps. Above it, they are kept only for the minimum time, Linger.
	maxMarks = 200_000
	// sharedMarks limits the end markers in all call logs together. It is a soft limit: when it is reached, namespaces that have few
	// markers still keep theirs (see budget.Usage).
	sharedMarks = 1_000_000
)

// trimming is the state kept between calls to Trim. Only Trim's caller may access it.
type trimming struct {
	last, running time.Time // when Trim last read the log, and since when it has been running regularly
	// front is the position of the last record that the previous Trim saw. The next Trim acks no further, because newer records are mostly
	// still needed.
	front   backend.Position
	marks   int  // number of markers at the start of the last Trim
	crowded bool // the namespace has more than its share of sharedMarks
}

// ShareMarks keeps the logs from remembering too many finished runs in total (sharedMarks). It flags the logs of each namespace that is
// over its share, so that their next Trim forgets such runs early. It must not run during a Trim.
func ShareMarks(logs []*Log) {
	var marks budget.Usage
	for _, l := range logs {
		marks.Add(l.Namespace, int64(l.trimming.marks))
	}
	for _, l := range logs {
		l.trimming.crowded = !marks.Admits(l.Namespace, sharedMarks)
	}
}

// Trim acks the call log records that are no longer needed. Call it only while this process consumes the workflow's events.
func (l *Log) Trim(ctx context.Context) error {
	t := &l.trimming
	var idle, expires bool
	l.locked(func(x *index) { t.marks, idle = len(x.marks), x.isIdle(t.crowded) })
	if idle && time.Since(t.last) < idlePollInterval {
		return nil
	}
	front := t.front
	err := l.do(ctx, nil, func(x *index) error {
		t.front, expires = x.read, len(x.marks)+len(x.runs) > 0
		return nil
	})
	if err != nil {
		return err
	}
	// After a pause or outage, runs are redelivered and need the log to learn that they have already ended. So expire nothing until Trim
	// has been running regularly for Linger.
	if time.Since(t.last) > Linger {
		t.running = time.Now()
	}
	if t.last = time.Now(); expires && t.last.Sub(t.running) >= Linger {
		oldest, err := l.OldestDue(ctx)
		if err != nil {
			return err
		}
		l.locked(func(x *index) { x.expire(t.last, oldest, t.crowded) })
	}
	return l.ackUpTo(ctx, front)
}

// isIdle reports whether Trim can skip this log, because there is nothing to free and nothing will expire soon.
func (x *index) isIdle(crowded bool) bool {
	if len(x.runs) > 0 || len(x.marks) > maxIdleMarks || x.bytes > 2*x.neededBytes() {
		return false
	}
	expiring := time.Now().Add(Linger - Remember).UnixMilli()
	for _, m := range x.marks {
		if crowded || m.number == 0 || m.at < expiring {
			return false
		}
	}
	return true
}

func (l *Log) locked(f func(*index)) {
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	f(&l.x)
}

// expire drops from the index whatever no redelivered run can still need. oldestDue comes from Config.OldestDue. If the namespace has too
// many end markers (crowded), they are dropped early.
func (x *index) expire(now, oldestDue time.Time, crowded bool) {
	old := now.Add(-Linger).UnixMilli()
	settled := old
	if !oldestDue.IsZero() {
		settled = min(old, oldestDue.UnixMilli())
	}
	tooMany := crowded || len(x.marks) > maxMarks
	maps.DeleteFunc(x.marks, func(_ Key, m marker) bool {
		if tooMany {
			return m.at < old && m.due < old
		}
		return m.at < old && m.due < settled && (m.number == 0 || m.at < now.Add(-Remember).UnixMilli())
	})
	first := int64(math.MaxInt64)
	for key, r := range x.runs {
		if r.shared {
			continue
		}
		if first = min(first, r.first); r.last < settled-orphanAge.Milliseconds() {
			delete(x.runs, key)
		}
	}
	maps.DeleteFunc(x.runs, func(_ Key, r *run) bool { return r.shared && r.last < min(old, first-Linger.Milliseconds()) })
}

func (x *index) neededBytes() int {
	bytes := len(x.marks) * markSize
	for _, r := range x.runs {
		for _, l := range r.next {
			bytes += l.size
		}
	}
	return bytes
}

func isUpTo(p, front backend.Position) bool {
	return p.Incarnation == front.Incarnation && p.Offset <= front.Offset
}

var errPastFront = errors.New("the front is settled")

// plan lists what is still needed from the records that Trim is about to ack. Trim first copies these items to the end of the log.
type plan struct {
	marks []entry
	links map[linkName]int64 // write time of each live entry
	bytes int                // size of the entire log
}

type linkName struct {
	Activation
	id uint64
}

// planFor lists the entries to preserve when the log is acked up to the given position. It returns nil if acking would free too little.
func (x *index) planFor(front backend.Position) *plan {
	if front.Incarnation == "" || x.bytes <= 2*x.neededBytes() {
		return nil
	}
	p := &plan{links: map[linkName]int64{}, bytes: x.bytes}
	for key, m := range x.marks {
		if m.in != nil && isUpTo(*m.in, front) {
			p.marks = append(p.marks, entry{flags: isMarker, Activation: Activation{key, m.number}, at: m.at, due: m.due})
		}
	}
	for key, r := range x.runs {
		for s, l := range r.next {
			p.links[linkName{Activation{key, s.number}, l.id}] = l.at
		}
	}
	return p
}

// ackUpTo acks the records up to the given position, after copying their live entries to the end of the log.
func (l *Log) ackUpTo(ctx context.Context, front backend.Position) error {
	var p *plan
	l.locked(func(x *index) {
		if l.caughtUp {
			p = x.planFor(front)
		}
	})
	if p == nil {
		return nil
	}
	if err := l.copyForward(ctx, p.marks); err != nil {
		return err
	}
	_, group, _, _ := backend.ParseSideLog(l.Name)
	freed := 0
	err := records.Carry(ctx, l.Backend, l.Name, group, records.Options{ByKey: true}, func(ctx context.Context, d *backend.Delivery) error {
		if !isUpTo(d.Position(), front) {
			return errPastFront
		}
		freed += len(d.Data)
		return l.copyForward(ctx, p.take(d.Data))
	})
	if err == nil || front == l.trimming.front && errors.Is(err, errPastFront) {
		freed = p.bytes // trimming is complete, so also count the records that another process acked
	}
	l.locked(func(x *index) { x.bytes = max(0, x.bytes-freed) })
	if errors.Is(err, errPastFront) || errors.Is(err, records.ErrHeld) {
		return nil
	}
	return err
}

// take returns the entries of a record that must be copied before it is acked. It removes them from p, so that each is copied once.
func (p *plan) take(record []byte) (copies []entry) {
	for e := range entriesOf(record) {
		if at, needed := p.links[linkName{e.Activation, e.id}]; needed {
			delete(p.links, linkName{e.Activation, e.id})
			e.flags, e.at = e.flags|isCopy, at
			copies = append(copies, e)
		}
	}
	return copies
}

func (l *Log) copyForward(ctx context.Context, entries []entry) error {
	var record []byte
	for i := range entries {
		if len(record)+entries[i].size() > l.maxRecordBytes {
			if err := l.write(ctx, record); err != nil {
				return err
			}
			record = nil
		}
		record = entries[i].appendTo(record)
	}
	return l.write(ctx, record)
}
