package servers

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate/balance"
)

// Group is the pods behind one address, and the calls that wait for them. It implements egress.Replicas.
type Group struct {
	view    *View
	set     *balance.Set
	allowed func(id string) bool // the method value g.allows, stored so that choosing a pod does not allocate
	size    atomic.Int64

	mu       sync.Mutex
	listed   []*member
	byID     map[string]*member // the listed pods, and removed pods that still have calls
	url      member             // represents the Service's URL, the fallback when no pod is reachable
	alone    bool               // the pods behind the address are unknown, so calls go to its URL
	limit    int                // the per-pod limit passed to the latest Await
	override int                // the argument of SetLimit, or 0
	waiting  []*waiter
	failed   failedEvents
	present  chan struct{} // closed when a pod appears; nil if nobody waits for that
	picking  struct {      // parameters that g.take sets for the callback g.allows
		limit  int
		anyway bool
		avoid  []*member
	}
}

// member is the state of a pod in one Group. Group.mu guards it.
type member struct {
	*Pod
	record
	gone    bool
	calls   int
	resting bool               // calls avoid the pod for a short time, after repeated failures
	redial  context.CancelFunc // set while the pod accepts no connections
}

func (m *member) reachable() bool { return m.redial == nil && (m.Probe == nil || m.Probe.Usable()) }

type waiter struct {
	id, key string
	granted chan *call // capacity 1
}

// NewGroup returns a Group without pods. Call Update(nil) when the Group is no longer needed.
func (v *View) NewGroup() *Group {
	g := &Group{view: v, set: v.Balancer.NewSet(), byID: map[string]*member{}, url: member{Pod: new(Pod)}}
	g.allowed = g.allows
	return g
}

// Update replaces the pods, which must have distinct IDs. The Group keeps the slice.
func (g *Group) Update(pods []Pod) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.alone && slices.EqualFunc(g.listed, pods, func(m *member, p Pod) bool { return *m.Pod == p }) {
		return
	}
	for _, m := range g.listed {
		m.gone = true
	}
	g.alone, g.listed = false, make([]*member, len(pods))
	replicas := make([]balance.Replica, len(pods))
	for i, p := range pods {
		m := g.byID[p.ID]
		if m == nil {
			m = new(member)
		} else if m.Address != p.Address {
			m.stopDialing()
		}
		m.Pod, m.gone = &pods[i], false
		g.byID[p.ID], g.listed[i], replicas[i] = m, m, balance.Replica{ID: p.ID, Weight: p.Weight}
	}
	maps.DeleteFunc(g.byID, func(_ string, m *member) bool {
		if m.gone {
			m.stopDialing()
		}
		return m.gone && m.calls == 0
	})
	g.url.stopDialing()
	g.url.gone = len(pods) == 0
	g.size.Store(int64(len(pods)))
	g.set.Update(replicas)
	g.serve()
}

func (g *Group) isBusyAlone() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.alone && g.url.calls > 0
}

// Len implements egress.Replicas.
func (g *Group) Len() int { return int(g.size.Load()) }

// Each implements egress.Lister.
func (g *Group) Each(visit func(address, host string)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, m := range g.listed {
		visit(m.Address, m.Host)
	}
}

// Take implements egress.Replicas.
func (g *Group) Take(key string, limit int) egress.Replica { return g.TakeFor("", key, limit) }

// TakeFor implements egress.Chooser.
func (g *Group) TakeFor(id, key string, limit int) egress.Replica {
	return g.TakeWith(id, key, limit, nil)
}

// TakeWith is like TakeFor, for a call with extra headers.
func (g *Group) TakeWith(id, key string, limit int, headers []event.Attribute) egress.Replica {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.take(id, key, limit)
	if c == nil {
		return nil
	}
	c.headers = headers
	return c
}

// take reserves a pod. It picks a failing pod only if no pod is healthy, because trying is then better than waiting.
func (g *Group) take(id, key string, limit int) *call {
	if limit > 0 {
		limit = cmp.Or(g.override, limit)
	}
	g.picking.limit, g.picking.anyway = limit, false
	g.picking.avoid = g.toAvoid(g.failed.find(id))
	choice, ok := g.set.PickAmong(key, g.allowed, false)
	if !ok && !g.hasGoodPod() {
		g.picking.anyway = true
		choice, ok = g.set.PickAmong(key, g.allowed, true)
	}
	switch {
	case ok:
		return g.begin(id, g.byID[choice.Replica()], choice)
	case g.url.calls < limit && g.urlStandsIn() && !slices.ContainsFunc(g.listed, func(m *member) bool { return m.calls+g.url.calls >= limit }):
		return g.begin(id, &g.url, choice)
	}
	return nil
}

func (g *Group) allows(id string) bool {
	m, p := g.byID[id], &g.picking
	return g.hasRoom(m) && m.reachable() && (p.anyway || !g.avoids(m))
}

func (g *Group) avoids(m *member) bool {
	return m.resting || slices.Contains(g.picking.avoid, m) || g.givesWay(m)
}

func (g *Group) hasGoodPod() bool {
	return slices.ContainsFunc(g.listed, func(m *member) bool { return g.leftOut(m) == "" })
}

func (g *Group) hasRoom(m *member) bool {
	return g.picking.limit == 0 || m.calls+g.url.calls < g.picking.limit
}

func (g *Group) reachesPod() bool { return slices.ContainsFunc(g.listed, (*member).reachable) }

func (g *Group) urlStandsIn() bool {
	return (g.alone || len(g.listed) > 0) && g.url.reachable() && !g.reachesPod()
}

func (g *Group) hasPod() bool { return g.reachesPod() || g.urlStandsIn() }

// serve gives free pods to the calls that have waited longest. Call it after each change that may free a pod.
func (g *Group) serve() {
	for i := 0; i < len(g.waiting); {
		w := g.waiting[i]
		if c := g.take(w.id, w.key, g.limit); c != nil {
			w.granted <- c
			copy(g.waiting[1:], g.waiting[:i])
			g.waiting[0], g.waiting = nil, g.waiting[1:]
		} else if slices.ContainsFunc(g.picking.avoid, g.hasRoom) {
			i++ // a retry that waits for another pod holds up no other call
		} else {
			break
		}
	}
	if g.present != nil && g.hasPod() {
		close(g.present)
		g.present = nil
	}
}

// SetLimit implements egress.Replicas.
func (g *Group) SetLimit(limit int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.override = limit
	g.serve()
}

// Present implements egress.Replicas.
func (g *Group) Present() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.present == nil {
		g.present = make(chan struct{})
	}
	defer g.serve()
	return g.present
}

// Await implements egress.Replicas.
func (g *Group) Await(ctx context.Context, key string, limit int) (egress.Replica, error) {
	return g.AwaitFor(ctx, "", key, limit)
}

// AwaitFor implements egress.Chooser.
func (g *Group) AwaitFor(ctx context.Context, id, key string, limit int) (egress.Replica, error) {
	w := &waiter{id, key, make(chan *call, 1)}
	g.mu.Lock()
	g.limit, g.waiting = limit, append(g.waiting, w)
	g.serve()
	g.mu.Unlock()
	for {
		select {
		case c := <-w.granted:
			return c, nil
		case <-ctx.Done():
		case <-time.After(egress.PlaceWait): // poll, because nothing signals the end of an ejection
		}
		if err := g.recheck(w, context.Cause(ctx)); err != nil {
			return nil, err
		}
	}
}

// recheck decides whether a call that waits for a pod must give up. It returns an error if no pods are left, or if "ended", the error of
// the call's context, is set. It returns nil if the call has been given a pod, or should keep waiting.
func (g *Group) recheck(w *waiter, ended error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.serve(); len(w.granted) > 0 || ended == nil && g.hasPod() {
		return nil
	}
	g.waiting = slices.DeleteFunc(g.waiting, func(other *waiter) bool { return other == w })
	return cmp.Or(ended, egress.ErrNoPod)
}

// State describes a pod for display. If the pod serves several steps, Calls and Rate are the totals for all of them.
type State struct {
	Name    string
	Calls   int
	Rate    float64
	LeftOut string // why the pod gets no calls, or ""
}

func (g *Group) leftOut(m *member) string {
	switch {
	case !m.reachable():
		return "it cannot be reached"
	case g.set.Ejected(m.ID):
		return "it failed again and again"
	case m.resting:
		return "its last calls failed"
	}
	return ""
}

func (g *Group) describe() Description {
	g.mu.Lock()
	defer g.mu.Unlock()
	d := Description{Chosen: !g.alone}
	for _, m := range g.listed {
		calls, rate := g.set.Activity(m.ID)
		d.Pods = append(d.Pods, State{m.Name, max(calls, m.calls), rate, g.leftOut(m)})
	}
	if len(g.listed) > 0 && g.urlStandsIn() {
		d.ByURL = "none of its pods can be reached"
	}
	return d
}
