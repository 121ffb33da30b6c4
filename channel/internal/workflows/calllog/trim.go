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

// The log is settled from its front, so that no broker has to keep holes. What is still needed there is copied to its end first,
// but only when that frees as many bytes as it writes.
const (
	// TrimInterval is how often Trim is to be called.
	TrimInterval = 10 * time.Second
	// idleLook is how often an empty log is read, as another process may have died and left entries there.
	idleLook = 10 * time.Minute
	// orphanAge is when entries end whose record has gone without a mark: it has expired, or an older release has settled it.
	orphanAge = 24 * time.Hour
	// Remember is how long the mark of a run stays that has been stored on its way. A process may freeze while it copies such a run
	// from one log to another, and store a stale copy when it wakes.
	Remember = time.Hour
	// maxMarks is how many marks stay beyond Linger for that, or for a stuck record.
	maxMarks = 200_000
	// sharedMarks is the same for all workflows together, with the reserve of budget.Usage.
	sharedMarks = 1_000_000
)

// trimming belongs to the caller of Trim.
type trimming struct {
	last, running time.Time // when the log was last read for it, and since when without a break
	// front is the last record of that reading. Later ones are mostly of runs that are still at work.
	front   backend.Position
	marks   int  // before the last Trim
	crowded bool // the namespace has more than its share of sharedMarks
}

// ShareMarks decides for all logs of a process whether their next Trim keeps marks beyond Linger. No Trim may be under way.
func ShareMarks(logs []*Log) {
	var marks budget.Usage
	for _, l := range logs {
		marks.Add(l.Namespace, int64(l.trimming.marks))
	}
	for _, l := range logs {
		l.trimming.crowded = !marks.Admits(l.Namespace, sharedMarks)
	}
}

// Trim settles the records that nobody needs any more. It is called only while this process works on the workflow's records, and
// nothing expires until that has lasted for Linger: so no pause and no outage ends a mark whose record has yet to come again.
func (l *Log) Trim(ctx context.Context) error {
	t := &l.trimming
	var empty, expires bool
	l.locked(func(x *index) { t.marks, empty = len(x.marks), x.bytes == 0 && len(x.marks)+len(x.runs) == 0 })
	if empty && time.Since(t.last) < idleLook {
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
	return l.settle(ctx, front)
}

func (l *Log) locked(f func(*index)) {
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	f(&l.x)
}

// expire forgets what no unsettled record can need. oldestDue is as in Config.
func (x *index) expire(now, oldestDue time.Time, crowded bool) {
	old := now.Add(-Linger).UnixMilli()
	settled := old
	if !oldestDue.IsZero() {
		settled = min(old, oldestDue.UnixMilli())
	}
	tooMany := crowded || len(x.marks) > maxMarks
	maps.DeleteFunc(x.marks, func(_ Key, m mark) bool {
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

// plan is what has to be copied forward before the front is settled.
type plan struct {
	marks []entry
	links map[linkName]int64 // when each was written
	bytes int                // of the whole log
}

type linkName struct {
	Activation
	id uint64
}

// planFor returns nil if settling is not worth it.
func (x *index) planFor(front backend.Position) *plan {
	if front.Incarnation == "" || x.bytes <= 2*x.neededBytes() {
		return nil
	}
	p := &plan{links: map[linkName]int64{}, bytes: x.bytes}
	for key, m := range x.marks {
		if m.in != nil && isUpTo(*m.in, front) {
			p.marks = append(p.marks, entry{flags: isMark, Activation: Activation{key, m.number}, at: m.at, due: m.due})
		}
	}
	for key, r := range x.runs {
		for s, l := range r.next {
			p.links[linkName{Activation{key, s.number}, l.id}] = l.at
		}
	}
	return p
}

// settle settles the records up to front.
func (l *Log) settle(ctx context.Context, front backend.Position) error {
	var p *plan
	l.locked(func(x *index) {
		if l.whole {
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
		freed = p.bytes // another process may have settled some
	}
	l.locked(func(x *index) { x.bytes = max(0, x.bytes-freed) })
	if errors.Is(err, errPastFront) || errors.Is(err, records.ErrHeld) {
		return nil
	}
	return err
}

// take returns copies of those entries of a record that are needed, and have not been taken yet.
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
