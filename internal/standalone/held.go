package standalone

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
)

// forever is a special drain deadline, for a removed channel or subscription that still had events after dispatch.drainOnDelete. Such an
// object is "held": its events are kept but not delivered, until it is added to the files again. Older releases see only a distant
// deadline, so they deliver the events rather than lose them.
var forever = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)

// heldPoll is how often the undelivered events of removed, stopped channels are recounted. The interval can be long, because the
// count changes only through other processes or the broker's retention.
const heldPoll = time.Minute

// recountTimeout limits how long reconciler.Removed counts events, because no file change can be applied meanwhile.
const recountTimeout = 2 * time.Second

// isHeld reports whether a removed channel or subscription has stopped delivering but keeps its events. key is a channel's
// "namespace/name" or a subscription's UID.
func (s *state) isHeld(key string) bool { return s.Deadlines[key].Equal(forever) }

// served returns the copy of t that the dispatcher runs. Some channels and subscriptions must keep their events without delivering them,
// mostly after a removal. They go into Table.Held, which the dispatcher does not start: even an idle subscription costs memory.
func (s *state) served(t *channel.Table) *channel.Table {
	leftovers := make(map[string][]*channel.Channel) // keyed by the original channel
	for _, c := range t.Channels {
		if from, is := leftoversFrom(c); is {
			leftovers[from] = append(leftovers[from], c)
		}
	}
	out := &channel.Table{Channels: make([]*channel.Channel, 0, len(t.Channels))}
	for _, c := range t.Channels {
		log := c.Log().Name
		_, isLeftovers := leftoversFrom(c)
		served := c
		switch {
		case s.isHeld(log), isLeftovers && s.getsLeftovers(t, c):
			out.Held = append(out.Held, heldOf(c, new(channel.Channel)))
			continue
		case !isLeftovers:
			served = s.servedOf(c, leftovers[log])
		}
		if out.Channels = append(out.Channels, served); len(served.Subscriptions) < len(c.Subscriptions) {
			out.Held = append(out.Held, heldOf(c, served))
		}
	}
	s.markPaused(out)
	s.markBehind(out)
	return out
}

// heldOf returns c's entry for Table.Held: a copy of c without the running subscriptions, which the second argument lists.
func heldOf(c, served *channel.Channel) *channel.Channel {
	held := *c
	held.Subscriptions = nil
	for _, sub := range c.Subscriptions {
		if own := *sub; !has(served, sub.UID) {
			held.Subscriptions = append(held.Subscriptions, &own)
		}
	}
	return &held
}

// servedOf returns c without the subscriptions that must not deliver now. There are two cases. A removed subscription stops when its drain
// time is over. On an ordered channel, a re-added subscription waits until the events from before its removal are delivered.
func (s *state) servedOf(c *channel.Channel, leftovers []*channel.Channel) *channel.Channel {
	waits := func(sub *channel.Subscription) bool {
		return s.isHeld(sub.UID) || c.Ordered && slices.ContainsFunc(leftovers, func(a *channel.Channel) bool {
			was := a.Subscriptions[0]
			return !s.isHeld(a.Log().Name) && was.Namespace == sub.Namespace && was.Name == sub.Name
		})
	}
	if len(leftovers) == 0 && !slices.ContainsFunc(c.Subscriptions, waits) {
		return c
	}
	c = clone(c)
	c.Shared = true // Events moved out for a removed subscription may refer to the same payloads as c's own events.
	c.Subscriptions = slices.DeleteFunc(c.Subscriptions, waits)
	return c
}

// Values of the label reason of sidestep_removed_records_kept.
const (
	channelRemoved      = "channel-removed"
	subscriptionRemoved = "subscription-removed"
)

// tally counts the events that remain in removed channels and subscriptions. The reconciler's lock guards it.
type tally struct {
	of    map[string]*counted // keyed by removal.key
	gauge *prometheus.GaugeVec
}

type counted struct {
	events int64
	state  remover.State // whether the object was draining or stopped when its events were counted
	next   time.Time     // when to count again
	logged bool
	// foreign lists consumer groups that other processes have created in the log. Their events are counted too.
	foreign []string
	// inner is how many of this channel's events are inside nested flows. The field "searched" is when they were last counted.
	inner    int64
	searched time.Time
}

func newTally() *tally {
	t := &tally{gauge: prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "sidestep_removed_records_kept",
		Help: "Events that wait for channels and subscriptions that were removed, until somebody decides about them, by reason.",
	}, []string{"reason"})}
	t.report(nil, nil)
	return t
}

// due reports whether the cached count of r's events is missing or out of date.
func (t *tally) due(r removal) bool {
	known := t.of[r.key()]
	return known == nil || known.state != r.state() || !time.Now().Before(known.next)
}

func (t *tally) count(r removal, events int64) {
	known := t.of[r.key()]
	if known == nil || known.state != r.state() {
		known = &counted{state: r.state(), foreign: t.foreign(r)}
		t.of[r.key()] = known
	}
	known.events, known.next = events, time.Now().Add(heldPoll)
}

// recount makes the next poll count r's events again. It also adds other processes' consumer groups (foreign) to all future counts.
func (t *tally) recount(r removal, foreign []string) {
	if known := t.of[r.key()]; known != nil {
		known.next, known.foreign = time.Time{}, append(known.foreign, slices.DeleteFunc(foreign, func(uid string) bool {
			return slices.Contains(known.foreign, uid)
		})...)
	}
}

func (t *tally) foreign(r removal) []string {
	if known := t.of[r.key()]; known != nil {
		return known.foreign
	}
	return nil
}

func (t *tally) events(r removal) int64 {
	if known := t.of[r.key()]; known != nil && known.state == r.state() {
		return known.events
	}
	return 0
}

// report updates the gauge of events that removed flows have stopped delivering, and logs each flow's count once. It also forgets the
// counts of channels and subscriptions that are no longer in the given list.
func (t *tally) report(removals []removal, logger *slog.Logger) {
	type line struct {
		flow string
		held bool
	}
	var lines []line
	events := make(map[line]int64)
	sums := map[string]int64{channelRemoved: 0, subscriptionRemoved: 0}
	still := make(map[string]*counted, len(removals))
	for _, r := range removals {
		known := t.of[r.key()]
		if known == nil {
			continue
		}
		if still[r.key()] = known; known.state != r.state() {
			continue
		}
		l, n := line{r.flow(), known.state == remover.Held}, known.events+known.inner
		if l.held {
			sums[r.reason()] += n
		}
		if known.logged || n == 0 || !l.held && !r.until.Before(untilDelivered) {
			continue
		}
		known.logged = true
		if events[l] == 0 {
			lines = append(lines, l)
		}
		events[l] += n
	}
	t.of = still
	for reason, n := range sums {
		t.gauge.WithLabelValues(reason).Set(float64(n))
	}
	for _, l := range lines {
		if l.held {
			logger.Warn("events wait for what the files no longer name: name it again to deliver them; "+
				"\"sidestep removed\" lists them, and drops them", "what", l.flow, "events", events[l])
		} else {
			logger.Info("the files no longer name it; its events are still delivered, for dispatch.drainOnDelete, and those that are left then wait",
				"what", l.flow, "events", events[l])
		}
	}
}

func (r removal) reason() string {
	if _, leftovers := leftoversFrom(r.channel); leftovers || r.sub != nil {
		return subscriptionRemoved
	}
	return channelRemoved
}

// flow returns the kind and name under which the files declared the removed object.
func (r removal) flow() string {
	kind, name := adminapi.FlowOfRemoved(r.channel.Name)
	if slices.ContainsFunc(r.channel.Subscriptions, func(s *channel.Subscription) bool { return s.Workflow != nil }) {
		kind, name = "workflow", r.channel.Name
	}
	if name == "" || r.reason() == subscriptionRemoved {
		return r.String()
	}
	return kind + " " + r.channel.Namespace + "/" + name
}

// Removed implements adminapi.Holder. It recounts the events, as other processes may have delivered or added some. While the
// backend is unavailable it returns the last count.
func (l *reconciler) Removed(ctx context.Context) (all []adminapi.Removed, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, recountTimeout)
	defer cancel()
	sides := sync.OnceValues(func() ([]string, error) { return sideLogs(ctx, l.backend) })
	var names []string
	held := make(map[string][]removal)
	for _, r := range l.state.removals() {
		if r.state() != remover.Held {
			continue
		}
		if r.sub == nil && ctx.Err() == nil {
			if left, err := l.left(ctx, r, l.tally.foreign(r), sides); err == nil {
				l.tally.count(r, left)
			}
		}
		if held[r.flow()] = append(held[r.flow()], r); len(held[r.flow()]) == 1 {
			names = append(names, r.flow())
		}
	}
	for _, flow := range names {
		if n := l.eventsOf(ctx, held[flow]); n > 0 {
			kind, name, _ := strings.Cut(flow, " ")
			all = append(all, adminapi.Removed{Kind: kind, Name: name, Events: n})
		}
	}
	return all, nil
}

// maxRead is the maximum number of records that eventsOf reads to count a flow's distinct events.
const maxRead = 1000

// eventsOf counts the distinct events left in one removed flow. If it cannot read the records, it returns the number of records.
func (l *reconciler) eventsOf(ctx context.Context, held []removal) int64 {
	var stored, inner int64
	var groups []records.Group
	for _, r := range held {
		if known := l.tally.of[r.key()]; known != nil {
			stored, inner = stored+l.tally.events(r), inner+known.inner
		}
		for _, g := range r.groupsWith(l.tally.foreign(r)) {
			groups = append(groups, records.Group{Log: g.Log, Name: g.UID, Partitions: r.channel.Partitions})
		}
	}
	events, isMoving := make(remover.Events), func(r removal) bool { return r.sub != nil }
	if stored > maxRead || slices.ContainsFunc(held, isMoving) || stored > 0 && events.AddStored(ctx, l.backend, groups) != nil {
		return stored + inner
	}
	for _, r := range held {
		if events.AddInInnerFlows(ctx, l.backend, &l.state.Table, r.channel) != nil {
			return stored + inner
		}
	}
	return cmp.Or(int64(len(events)), stored) // Fall back on the record count, as 0 would hide a flow that still has records.
}

// Decide implements adminapi.Holder.
func (l *reconciler) Decide(ctx context.Context, flow string, deliver bool) error {
	delivered, err := l.decide(ctx, flow, deliver)
	if err != nil {
		return err
	}
	return l.redriveReturned(ctx, delivered)
}

// decide drops the remaining events of a removed flow, or resumes their delivery. It returns the channels that deliver again.
func (l *reconciler) decide(ctx context.Context, flow string, deliver bool) ([]removal, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	held := slices.DeleteFunc(l.state.removals(), func(r removal) bool {
		_, name, _ := strings.Cut(r.flow(), " ")
		return r.state() != remover.Held || name != flow
	})
	switch {
	case len(held) == 0:
		return nil, &adminapi.Error{Status: http.StatusNotFound, Text: fmt.Sprintf("no events wait for a removed flow %.80q: GET %s lists those that do", flow, adminapi.RemovedPath)}
	case !deliver:
		return nil, l.drop(ctx, flow, held)
	case slices.ContainsFunc(held, func(r removal) bool { return r.sub != nil }):
		return nil, &adminapi.Error{Status: http.StatusConflict, Text: fmt.Sprintf("the events of %s are still being set aside: try again in a moment", flow)}
	}
	needed := remover.FlowsOf(&l.state.Table).Needed(logsOf(held)...)
	held = slices.DeleteFunc(l.state.removals(), func(r removal) bool {
		return r.state() != remover.Held || r.sub != nil || !needed[r.channel.LogName()]
	})
	for _, r := range held {
		for _, sub := range r.groups() {
			if l.state.isAdopted(r.channel, sub) {
				return nil, &adminapi.Error{Status: http.StatusConflict, Text: fmt.Sprintf(
					"the address of its step %s was lost with the data folder: name it in the files again, and its events are delivered", sub.Name)}
			}
			if to := sub.Reply; to != nil && to.Channel != "" && l.state.channel(to.Channel) == nil {
				return nil, &adminapi.Error{Status: http.StatusConflict, Text: fmt.Sprintf(
					"its step %s answers to channel %s, which was removed, too: name the flow in the files again, and its events are delivered", sub.Name, to.Channel)}
			}
		}
	}
	paused := l.state.Paused
	l.state.endPauses(held)
	err := l.setDeadlines(ctx, held, untilDelivered)
	if err != nil {
		l.state.Paused = paused
	}
	return held, err
}

// drop deletes the remains of a removed flow: the given channels and subscriptions, and their events.
func (l *reconciler) drop(ctx context.Context, flow string, held []removal) error {
	stay, err := l.remove(ctx, held, func(removal) bool { return true })
	if err != nil {
		return fmt.Errorf("drop the events of %s: %d of its %d channels and subscriptions are still there: %w", flow, stay, len(held), err)
	}
	return nil
}
