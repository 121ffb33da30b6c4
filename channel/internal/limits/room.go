package limits

import (
	"hash/maphash"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// Room has the limits of one process. Its methods may be called from any goroutine.
type Room struct {
	tables   *flow.Tables
	window   int
	declared Declared
	seed     maphash.Seed
	began    time.Time

	mu     sync.Mutex // guards all limits, keys, tickets and holders
	epoch  uint64     // of the table that rules are from
	rules  map[Name]Rule
	limits map[Name]*limit // that have keys

	keys, overflow budget.Usage // see maxKeys
}

// Declared yields the limits that the tasks of a workflow name.
type Declared func(*flow.Workflow) iter.Seq2[string, Rule]

// New returns a Room. window is how many records of one log a process works on at once.
func New(tables *flow.Tables, window int, declared Declared) *Room {
	return &Room{tables: tables, window: window, declared: declared, seed: maphash.MakeSeed(), began: time.Now(), limits: map[Name]*limit{}}
}

// Owner has calls that wait in lines. Its methods must not block, nor call the Room.
type Owner interface {
	// Waits reports whether a call still waits. Calls do not leave their lines when they are cancelled, or wake for another reason.
	Waits(Ref) bool
	// Grant hands over a ticket, which has to be ended.
	Grant(Ref, *Ticket)
}

// Ref tells a call from the others of its Owner.
type Ref struct {
	Key join.Key
	ID  join.ID
}

// moment is a time in few bytes: since the Room began, from 1 on.
type moment = time.Duration

func (room *Room) now() moment { return time.Since(room.began) + 1 }

// Follow applies the numbers of the current table to the calls that wait.
func (room *Room) Follow() {
	room.mu.Lock()
	defer room.mu.Unlock()
	if len(room.limits) > 0 {
		room.follow()
	}
}

func (room *Room) follow() {
	v := room.tables.Current()
	if v.Epoch() == room.epoch {
		return
	}
	room.epoch, room.rules = v.Epoch(), room.rulesOf(v)
	for _, l := range room.limits {
		if rule := l.currentRule(); rule != l.rule {
			l.rule = rule
			for _, k := range l.keys {
				l.schedule(k)
			}
			l.serve()
		}
	}
}

// rulesOf returns the limits of a table. Where tasks differ about one, the lowest numbers count.
func (room *Room) rulesOf(v *flow.View) map[Name]Rule {
	current, removed := map[Name]Rule{}, map[Name]Rule{}
	for s := range v.Steps() {
		rules := current
		if s.Channel.Draining || s.Channel.Closed || s.Removed() { // nobody can edit its numbers
			rules = removed
		}
		add := func(t *egress.Target) {
			name, rule := OfTarget(t)
			rules[name] = rules[name].and(rule)
		}
		if add(s.Subscriber); s.Workflow == nil {
			continue
		}
		for _, to := range s.Workflow.Targets {
			add(&to.Target)
		}
		for declared, rule := range room.declared(s.Workflow) {
			name := Name{Namespace: s.Channel.Namespace, Declared: declared}
			rules[name] = rules[name].and(rule)
		}
	}
	for name, rule := range removed {
		if _, has := current[name]; !has {
			current[name] = rule
		}
	}
	return current
}

// UsedBy reports whether calls of a step may have to wait in lines.
func (room *Room) UsedBy(s *flow.Step) bool {
	if s.Workflow == nil {
		return s.Subscriber != nil && s.Subscriber.PerKey.By != ""
	}
	for _, to := range s.Workflow.Targets {
		if to.Target.Limited() {
			return true
		}
	}
	for range room.declared(s.Workflow) {
		return true
	}
	return false
}

// find returns the state of a line, which it makes if there is none. The caller ends with limit.changed.
func (room *Room) find(line Line) (*limit, *key) {
	room.follow()
	l := room.limits[line.Name]
	if l == nil {
		l = &limit{room: room, name: line.Name, former: line.Rule, keys: map[uint64]*key{}}
		l.rule, room.limits[line.Name] = l.currentRule(), l
	}
	return l, l.key(maphash.String(room.seed, line.Key), line.Caller)
}

// Try returns a ticket if a call need not wait, and else nil.
func (room *Room) Try(line Line) (t *Ticket) {
	room.mu.Lock()
	defer room.mu.Unlock()
	l, k := room.find(line)
	if at, open := l.opens(k); open && at <= room.now() && len(k.waiters) == 0 && l.free() > 0 {
		t = l.issue(k)
	}
	l.changed(k)
	return t
}

// mostCaution bounds the pause of a key whose last call is not known. Else restarts would keep a slow line from moving at all.
const mostCaution = time.Minute

// Queue puts a call into a line. inherited: another process, or an earlier one, may have just made a call of that key.
func (room *Room) Queue(line Line, o Owner, r Ref, since time.Time, inherited bool) {
	room.mu.Lock()
	defer room.mu.Unlock()
	l, k := room.find(line)
	if inherited && k.sent == 0 && len(k.waiters) == 0 {
		k.paused = max(k.paused, room.now()+min(l.interval(), mostCaution))
	}
	if !line.Paused.IsZero() {
		k.paused = max(k.paused, room.now()+time.Until(line.Paused))
	}
	k.push(waiter{o, r, since.UnixNano()})
	l.changed(k)
}

// Withdraw takes all calls of an Owner out of their lines, and returns them.
func (room *Room) Withdraw(o Owner) (all []Ref) {
	room.mu.Lock()
	defer room.mu.Unlock()
	for _, l := range room.limits {
		for _, k := range l.keys {
			k.waiters = slices.DeleteFunc(k.waiters, func(w waiter) bool {
				if w.owner == o {
					all = append(all, w.ref)
				}
				return w.owner == o
			})
			l.schedule(k)
		}
		l.serve()
	}
	return all
}

// PausedUntil returns when the pause of a line ends, or zero.
func (room *Room) PausedUntil(line Line) (until time.Time) {
	room.mu.Lock()
	defer room.mu.Unlock()
	l, k := room.find(line)
	if left := k.paused - room.now(); left > 0 {
		until = time.Now().Add(left).UTC()
	}
	l.changed(k)
	return until
}

// Stop ends the timers. It is called when no call is made any more.
func (room *Room) Stop() {
	room.mu.Lock()
	defer room.mu.Unlock()
	for _, l := range room.limits {
		if l.timer != nil {
			l.timer.Stop()
		}
	}
}
