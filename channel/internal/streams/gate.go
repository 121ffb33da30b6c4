package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

const (
	// defaultMaxBacklog keeps a source from copying a whole topic into a flow that has no maxBacklog.
	defaultMaxBacklog = 10_000
	// recountAfter is how long a count of the backlogs holds, as others may send to the flow too.
	recountAfter = time.Second
	// A paused source rests countRest times as long as it took to count, because a Broker may have a thousand backlogs.
	countRest = 10
)

// route is what one table says about a source's flow. If refusal is set, only view is valid.
type route struct {
	view    *flow.View
	refusal error
	own, to *flow.Channel
	steps   []*flow.Step // the steps of the source's namespace that a record may reach
	once    bool         // a second run of a record would do harm
	ordered bool
}

// gate pauses a source while its flow cannot take records.
type gate struct {
	*Deps
	uid    string
	report *report

	// Only the goroutine that reads uses these fields. credit is how many more records fit into the backlogs.
	credit  int64
	counted time.Time

	mu       sync.Mutex
	route    *route
	subjects []string
}

func (g *gate) setSubjects(subjects []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !slices.Equal(subjects, g.subjects) {
		g.subjects, g.route = subjects, nil
	}
}

func (g *gate) routeIn(v *flow.View) *route {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.route == nil || g.route.view != v {
		g.route = newRoute(v, v.Step(g.uid), g.subjects)
	}
	return g.route
}

func newRoute(v *flow.View, source *flow.Step, subjects []string) *route {
	if source == nil || source.Source == nil {
		return &route{view: v, refusal: stream.Problemf(stream.FlowNotReady, "the source was removed")}
	}
	r := &route{view: v, refusal: v.CheckSource(source, subjects), own: source.Channel, to: source.ReplyChannel}
	for _, s := range v.Downstream(source) {
		if s.Channel.Namespace == r.own.Namespace { // another namespace's backlog must not stop this source
			r.steps = append(r.steps, s)
		}
		r.once = r.once || s.Workflow != nil || s.Unrepeatable || s.AnswersWithin > 0 ||
			s.Reply != nil && s.Reply.Unrepeatable || s.DeadLetter != nil && s.DeadLetter.Unrepeatable
		r.ordered = r.ordered || s.Channel.Ordered && (s.Channel == r.to || s.Channel.Trigger != nil)
	}
	return r
}

// await waits until the flow has room for a record. If patience is not 0, it returns errReopen after that time.
func (g *gate) await(ctx context.Context, w *window, patience time.Duration) error {
	backoff := sleep.Backoff{First: firstPause, Max: recountAfter}
	for began := time.Now(); ; {
		asked := time.Now()
		err := g.room(ctx, w, time.Since(began) >= recountAfter)
		if err == nil {
			g.report.gate.Store(nil)
			return nil
		}
		if ctx.Err() == nil {
			g.report.gate.Store(flowProblem(err))
		}
		if !sleep.For(ctx, min(max(backoff.Next(), countRest*time.Since(asked)), recountAfter)) {
			return context.Cause(ctx)
		}
		if patience > 0 && time.Since(began) >= patience {
			return errReopen
		}
	}
}

func flowProblem(err error) *stream.Problem {
	if errors.Is(err, backend.ErrFull) || errors.Is(err, event.ErrPayloadFull) {
		return new(problemOf(err, stream.FlowFull))
	}
	return new(problemOf(err, stream.FlowNotReady))
}

// room returns why the flow takes no record, or nil. nameKey costs reads, which a source that only outruns its flow should not make.
func (g *gate) room(ctx context.Context, w *window, nameKey bool) error {
	r := g.routeIn(g.Tables.Current())
	if r.refusal != nil {
		return r.refusal
	}
	if err := g.Engine.CapacityForRecords(r.to, r.once); err != nil || g.credit > 0 && time.Since(g.counted) < recountAfter {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	credit, unstored := int64(math.MaxInt64), w.countUnstored()
	for _, s := range slices.Backward(r.steps) { // name the last full step, which may be why the earlier steps are full
		b, err := sidelog.BacklogOf(ctx, g.Backend, sidelog.Group{Log: s.Channel.LogName(), UID: s.UID})
		if err := backend.IgnoreNotFound(err); err != nil {
			return err
		}
		limit := cmp.Or(s.Channel.MaxBacklog, r.to.MaxBacklog, defaultMaxBacklog)
		if credit = min(credit, limit-unstored-b.Unsettled.Records+b.Journaled); credit <= 0 {
			var key string
			if nameKey {
				key = g.stuckKey(ctx, s)
			}
			return stream.Problemf(stream.FlowFull, "the step %s (%s) has reached its maxBacklog of %d events%s", s.StepName(), s.Name, limit, key)
		}
	}
	g.credit, g.counted = credit, time.Now()
	return nil
}

// stuckKey returns a clause that names the commonest key in a sample of the events in a step's key queues, or "" if they are empty.
func (g *gate) stuckKey(ctx context.Context, s *flow.Step) (clause string) {
	const sample = 32 // for each partition
	browser, can := g.Backend.(backend.Browser)
	counts, most := map[string]int{}, 0
	for i := 0; can && s.Channel.Ordered && i < max(1, s.Channel.Partitions) && most < sample/2; i++ {
		left := sample
		_ = browser.Browse(ctx, backend.SideLog(s.Channel.LogName(), s.UID, sidelog.Queues(i)), backend.Position{}, func(d *backend.Delivery) bool {
			if counts[d.Key]++; counts[d.Key] > most {
				most, clause = counts[d.Key], fmt.Sprintf("; events of the key %.100q are held up there", d.Key)
			}
			left--
			return left > 0
		})
	}
	return clause
}

// pass counts a record that await has made room for.
func (g *gate) pass(e *event.Event) {
	g.credit--
	switch r := g.routeIn(g.Tables.Current()); {
	case r.refusal != nil:
	case r.once && g.Claims == nil:
		g.report.warn("without a payload store, a record that is read twice runs twice: set claim-check.store")
	case r.ordered:
		g.report.warn("")
	case e.Get("partitionkey") == "":
	case r.to.IsWorkflow():
		g.report.warn("the records have keys, but a workflow's runs keep no order")
	case r.to.Broker:
		g.report.warn("the records have keys, but no Trigger keeps their order: annotate a Trigger with sidestep.dev/ordering: PerKey")
	default:
		g.report.warn("the records have keys, but the flow keeps no order: give it ordering: PerKey")
	}
}
