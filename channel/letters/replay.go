package letters

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/scope"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Delivered events are replayed as dead letters are redriven, past the channel's log, but they stay
// where they are:
//
//	<log>//<uid>/delivered-… --> publish to <log>//<uid>/retry-redriven
//	                         '-> or post it to an address, and to no step

// ReplayAttribute is an extension attribute of events that are sent again, and of the steps'
// answers to them. Its value is the start of the replay, in RFC 3339.
const ReplayAttribute = "sidestepreplay"

// ReplayChoice chooses among events that were delivered and are kept. The zero value is all.
type ReplayChoice struct {
	// Of selects subscriptions; channel is "namespace/name". nil selects all.
	Of func(channel string, s *flow.Subscription) bool
	// Since and Until bound when they were delivered. Zero: any time.
	Since, Until time.Time
	// Fits selects single events. nil selects all.
	Fits func(*event.Event) bool
	// Limit is the most events to select for each subscription, oldest first. 0: any number.
	Limit int
}

// Delivered are events that were delivered to a subscription and are kept.
type Delivered struct {
	Channel      *flow.Channel
	Subscription *flow.Subscription
	// Events is their number, and Bytes their size, payloads included. First and Last are when they
	// were delivered.
	Events, Bytes int64
	First, Last   time.Time
}

// Delivered sums up the events that a choice selects, for each subscription whose channel has Retain.
func (st *Store) Delivered(ctx context.Context, c ReplayChoice) ([]Delivered, error) {
	logs, err := st.retainedLogs(ctx, &c)
	if err != nil {
		return nil, err
	}
	all := make([]Delivered, len(logs))
	for i, l := range logs {
		sum := &all[i]
		sum.Channel, sum.Subscription = l.step.Channel, l.step.Subscription
		err := st.eachDelivered(ctx, &c, l, func(e *event.Event, _ flow.Steps, at time.Time) error {
			sum.Events, sum.Bytes = sum.Events+1, sum.Bytes+e.Size()
			if sum.First.IsZero() || at.Before(sum.First) {
				sum.First = at
			}
			if at.After(sum.Last) {
				sum.Last = at
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return all, ctx.Err()
}

// postsAtOnce bounds the events that are under way to an address.
const postsAtOnce = 32

// Replay sends events again that were delivered, rate of them a second; 0: as fast as possible.
// Each enters its subscription, and no other one of the channel; or if to is not nil, it is posted
// there, and the answer is discarded. They stay where they are, so that they can be sent once more.
//
// It returns when all have been sent, or with an error when something stops it or ctx ends. tell is
// called for each event, one at a time: Of is how many are kept, chosen or not.
func (st *Store) Replay(ctx context.Context, c ReplayChoice, to *egress.Target, rate float64, tell func(LetterProgress)) error {
	ctx, stop := st.untilStopped(ctx)
	defer stop()
	began := time.Now()
	if c.Until.IsZero() || c.Until.After(began) {
		c.Until = began
	}
	logs, err := st.retainedLogs(ctx, &c)
	if err != nil {
		return err
	}
	r := replay{store: st, to: to, nonce: rand.Text(), mark: event.Attribute{Name: ReplayAttribute, Value: began.UTC().Format(time.RFC3339)}, pace: paceOf(rate), progress: progressTeller{tell: tell}}
	r.progress.note(func(p *LetterProgress) {
		for _, l := range logs {
			p.Of += l.records
		}
	})
	looked := c.Fits
	c.Fits = func(e *event.Event) bool {
		r.progress.note(func(p *LetterProgress) { p.Looked++ })
		return looked == nil || looked(e)
	}
	for _, l := range logs {
		if err := r.log(ctx, &c, l); err != nil && to != nil {
			return err // of the address, as a rule
		} else if err != nil {
			return fmt.Errorf("subscription %s of channel %s: %w", l.step.FullName(), l.step.Channel.LogName(), err)
		}
	}
	return context.Cause(ctx)
}

// replay is the state of a running Replay.
type replay struct {
	store    *Store
	to       *egress.Target
	mark     event.Attribute
	nonce    string // makes new runs of the events
	pace     *pace
	progress progressTeller
}

func (r *replay) log(ctx context.Context, c *ReplayChoice, l *deliveredLog) error {
	all, stop := errgroup.WithContext(ctx)
	all.SetLimit(lettersAtOnce)
	if r.to != nil {
		all.SetLimit(postsAtOnce)
	}
	err := r.store.eachDelivered(stop, c, l, func(e *event.Event, steps flow.Steps, _ time.Time) error {
		if !r.pace.wait(stop) {
			return context.Cause(stop)
		}
		all.Go(func() error {
			return panics.Contain(r.store.Logger, func() error { return r.one(stop, l.step, steps, e) }, "event", e.ID)
		})
		return nil
	})
	if failed := all.Wait(); failed != nil {
		return failed
	}
	return err
}

// one sends an event. It returns an error only if the next one would fail as well.
func (r *replay) one(ctx context.Context, s *flow.Step, steps flow.Steps, e *event.Event) error {
	run := flow.ContextOf(e)
	run.Caller, run.Late = flow.Caller{}, flow.LateAnswer{} // its caller has had the answer, and its link is spent
	run.Run = run.Run.Within(r.nonce)                       // it is meant to run again, and so needs new keys
	run.Run.Entry = scope.Of(cmp.Or(run.Run.Entry, rand.Text()), r.nonce)
	e = run.On(e.With(r.mark))
	var err error
	if r.to != nil {
		err = r.post(ctx, s, e)
	} else {
		err = r.enter(s, steps, e)
	}
	switch {
	case err == nil:
		r.progress.note(func(p *LetterProgress) {
			p.Done++
			p.OrderLost = p.OrderLost || r.to == nil && s.Channel.Ordered && e.Get("partitionkey") != ""
		})
	case errors.Is(err, errRefused), errors.Is(err, event.ErrPayloadGone), errors.Is(err, egress.ErrPayload), errors.Is(err, backend.ErrTooLarge):
		r.progress.note(func(p *LetterProgress) {
			if p.Failed++; p.Why == nil {
				p.Why = fmt.Errorf("event %s: %w", e.ID, err)
			}
		})
	default:
		return err
	}
	return nil
}

// enter stores an event where its subscription reads it.
func (r *replay) enter(s *flow.Step, steps flow.Steps, e *event.Event) error {
	if err := payload.Lost(e.Payload); err != nil {
		return err
	}
	rec, err := r.store.Codec.Encode(r.store.Working, s.Channel, e, steps.AppendTo(nil)...)
	if err != nil {
		return err
	}
	rec.Dedup = rand.Text() // a new key, so that no replay is dropped as a duplicate
	began := time.Now()
	if err := r.store.enterAgain(s, &rec); err != nil {
		return err
	}
	r.store.Observer.End(&flow.End{
		Ending: flow.Replayed, Log: s.Channel.LogName(), UID: s.UID, Channel: s.Channel, Subscription: s.Subscription, Event: e, Took: time.Since(began),
	})
	return nil
}

// errRefused: an address does not take an event, and may take others.
var errRefused = errors.New("it was refused")

// How often an event is posted to an address that does not take it, and the first pause, which doubles.
const (
	postAttempts = 5
	postPause    = 200 * time.Millisecond
)

// post sends an event to the address. The answer is read and discarded.
func (r *replay) post(ctx context.Context, s *flow.Step, e *event.Event) error {
	req := egress.Request{Target: r.to, Event: e, Namespace: s.Namespace, PreferReply: true, IdempotencyKey: flow.RunOf(e).Key(s.Identity())}
	pauses := sleep.Backoff{First: postPause, Max: time.Minute}
	for attempt := 1; ; attempt++ {
		res := r.store.Engine.Post(ctx, s, &req)
		switch {
		case res.Err == nil, res.Status >= 200 && res.Status < 300:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case egress.Retryable(res) && attempt < postAttempts:
			if !sleep.For(ctx, max(pauses.Next(), min(res.RetryAfter, pauses.Max))) {
				return context.Cause(ctx)
			}
			continue
		case res.Status == 0 && !errors.Is(res.Err, egress.ErrPayload):
			return fmt.Errorf("%s does not answer: %w", r.to.Display(), res.Err)
		}
		return fmt.Errorf("%w: %w", errRefused, res.Err)
	}
}

// deliveredLog is the set of side logs with a step's delivered events.
type deliveredLog struct {
	step    *flow.Step
	parts   []part
	records int64 // in all of them
}

// retainedLogs returns the delivered events' logs of the selected subscriptions that have any, in order.
func (st *Store) retainedLogs(ctx context.Context, c *ReplayChoice) ([]*deliveredLog, error) {
	names, err := st.Sides.List(ctx)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return nil, fmt.Errorf("look for what was delivered: %w", err)
	}
	all := st.retainingSteps(c)
	for _, name := range names {
		log, uid, purpose, _ := backend.ParseSideLog(name)
		p, is := parsePart(purpose)
		l := all[uid]
		if !is || l == nil || l.step.Channel.LogName() != log || !c.Until.IsZero() && p.begin.After(c.Until) ||
			!c.Since.IsZero() && p.end().Add(retainWait).Before(c.Since) {
			continue
		}
		lag, err := st.Backend.Lag(ctx, name, uid)
		if err := backend.IgnoreNotFound(err); err != nil {
			return nil, fmt.Errorf("count what was delivered to subscription %s: %w", l.step.FullName(), err)
		}
		l.parts, l.records = append(l.parts, p), l.records+lag.Records
	}
	logs := make([]*deliveredLog, 0, len(all))
	for _, l := range all {
		slices.SortFunc(l.parts, part.compare)
		logs = append(logs, l)
	}
	slices.SortFunc(logs, func(a, b *deliveredLog) int { return strings.Compare(a.step.FullName(), b.step.FullName()) })
	return logs, nil
}

func (st *Store) retainingSteps(c *ReplayChoice) map[string]*deliveredLog {
	v := st.Tables.Hold()
	defer v.Release()
	all := make(map[string]*deliveredLog)
	for s := range v.Steps() {
		if s.Channel.Retain > 0 && (c.Of == nil || c.Of(s.Channel.LogName(), s.Subscription)) {
			all[s.UID] = &deliveredLog{step: s}
		}
	}
	return all
}

// eachDelivered calls f with the events chosen of a step, one after the other. They stay where they are.
func (st *Store) eachDelivered(ctx context.Context, c *ReplayChoice, l *deliveredLog, f func(e *event.Event, steps flow.Steps, at time.Time) error) error {
	chosen := 0
	for _, p := range l.parts {
		name := backend.SideLog(l.step.Channel.LogName(), l.step.UID, p.purpose())
		for rec, err := range records.All(ctx, st.Backend, name, backend.Position{}) {
			if err != nil {
				return err
			}
			e, err := event.FromRecord(&rec.Record)
			if err != nil {
				continue
			}
			at := rec.Stored
			if ms, err := strconv.ParseInt(flow.HeaderValue(&rec.Record, deliveredHeader), 10, 64); err == nil {
				at = time.UnixMilli(ms)
			}
			if !c.Since.IsZero() && at.Before(c.Since) || !c.Until.IsZero() && at.After(c.Until) || c.Fits != nil && !c.Fits(e) {
				continue
			}
			st.Codec.Attach(&rec.Record, l.step.Channel.LogName(), e)
			if err := f(e, flow.RecordedSteps(&rec.Record), at); err != nil {
				return err
			}
			if chosen++; chosen == c.Limit {
				return nil
			}
		}
	}
	return nil
}
