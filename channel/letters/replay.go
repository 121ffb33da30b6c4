package letters

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// Like a redrive, a replay bypasses the channel's log. Unlike a redrive, it leaves the stored events in place:
//
//	<log>//<uid>/delivered-… --> publish to <log>//<uid>/retry-redriven
//	                         '-> or post to a URL that the operator chose, instead of to the step

// ReplayAttribute is an extension attribute of events that are sent again, and of the steps'
// answers to them. Its value is the start of the replay, in RFC 3339.
const ReplayAttribute = "sidestepreplay"

// ReplayChoice selects retained events. The zero value selects all.
type ReplayChoice struct {
	// Of selects subscriptions; its channel argument is "namespace/name". If Of is nil, all are selected.
	Of func(channel string, s *flow.Subscription) bool
	// Entered replays a Sequence or Parallel from its start: the flow's original input events go to its current first steps. By default,
	// each step gets the same events as before. The two differ only if the flow has been edited.
	Entered bool
	// Since and Until, if not zero, limit the time of the original delivery.
	Since, Until time.Time
	// Fits, if set, filters individual events.
	Fits func(*event.Event) bool
	// Limit is the maximum number of events per subscription, oldest first. 0 means no limit.
	Limit int
	// Resume, if set, continues an interrupted replay of the same events from its last LetterProgress.Resume. It overrides Since and Until.
	Resume string
}

// Delivered summarizes the retained events of one subscription.
type Delivered struct {
	Channel      *flow.Channel
	Subscription *flow.Subscription
	// Events is the number of events, and Bytes their total size including payloads. First and Last are the earliest and latest
	// delivery times.
	Events, Bytes int64
	First, Last   time.Time
}

// Delivered returns, per subscription, the number and size of the events that a Replay of c would send.
func (st *Store) Delivered(ctx context.Context, c ReplayChoice) ([]Delivered, error) {
	cursor, err := c.cursor()
	if err != nil {
		return nil, err
	}
	flows, err := st.retainedFlows(ctx, &c)
	if err != nil {
		return nil, err
	}
	all := []Delivered{}
	for _, f := range flows {
		sums := make([]Delivered, len(f.chosen))
		for i, s := range f.chosen {
			sums[i].Channel, sums[i].Subscription = s.Channel, s.Subscription
		}
		err := st.eachDelivered(ctx, &c, f, func(to *flow.Step, e *event.Event, at time.Time) error {
			if skip, err := cursor.skips(to, e); skip {
				return err
			}
			sum := &sums[slices.Index(f.chosen, to)]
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
		all = append(all, sums...)
	}
	return all, cmp.Or(ctx.Err(), cursor.checkEnd())
}

// postsAtOnce limits the concurrent requests when replaying to a URL.
const postsAtOnce = 32

// Replay sends retained events again, at up to the given rate per second (0 means no limit). Each event goes only to its own
// subscription. If a target is given, events are posted there instead, and the answers are discarded. The events stay retained.
//
// Replay returns when all events have been sent, an error occurs, or ctx ends. report is called for each event, never
// concurrently. LetterProgress.Of counts all retained events, selected or not.
func (st *Store) Replay(ctx context.Context, c ReplayChoice, to *egress.Target, rate float64, report func(LetterProgress)) error {
	ctx, stop := st.untilStopped(ctx)
	defer stop()
	began := time.Now()
	cursor, err := c.cursor()
	if err != nil {
		return err
	}
	flows, err := st.retainedFlows(ctx, &c)
	if err != nil {
		return err
	}
	r := replay{store: st, to: to, cursor: cursor, mark: event.Attribute{Name: ReplayAttribute, Value: began.UTC().Format(time.RFC3339)}, pace: paceOf(rate), progress: progressReporter{report: report}}
	var kept int64
	for _, f := range flows {
		n, err := st.countRetained(ctx, f)
		if err != nil {
			return err
		}
		kept += n
	}
	r.progress.note(func(p *LetterProgress) { p.Of, p.Resume = kept, c.Resume })
	looked := c.Fits
	c.Fits = func(e *event.Event) bool {
		r.progress.note(func(p *LetterProgress) { p.Looked++ })
		return looked == nil || looked(e)
	}
	for _, f := range flows {
		if err := r.flow(ctx, &c, f); err != nil {
			return err
		}
	}
	if err = cmp.Or(context.Cause(ctx), cursor.checkEnd()); err == nil {
		r.progress.note(func(p *LetterProgress) { p.Resume = "" })
	}
	return err
}

type replay struct {
	store    *Store
	to       *egress.Target
	mark     event.Attribute
	cursor   *replayCursor
	pace     *pace
	progress progressReporter
}

func (r *replay) flow(ctx context.Context, c *ReplayChoice, f *deliveredFlow) error {
	all, stop := errgroup.WithContext(ctx)
	all.SetLimit(lettersAtOnce)
	if r.to != nil {
		all.SetLimit(postsAtOnce)
	}
	err := r.store.eachDelivered(stop, c, f, func(s *flow.Step, e *event.Event, _ time.Time) error {
		if skip, err := r.cursor.skips(s, e); skip {
			return err
		}
		at := r.cursor.read
		if !r.pace.wait(stop) {
			return context.Cause(stop)
		}
		all.Go(func() error {
			return panics.Contain(r.store.Logger, func() error { return r.one(stop, s, e, at) }, "event", e.ID)
		})
		return nil
	})
	if failed := all.Wait(); failed != nil {
		return failed
	}
	return err
}

// one replays a single event. It returns an error only if the failure would also affect other events.
func (r *replay) one(ctx context.Context, s *flow.Step, e *event.Event, at replayPosition) error {
	run, nonce := flow.ContextOf(e), fmt.Sprint(r.cursor.nonce)
	run.Caller, run.Late = flow.Caller{}, flow.LateAnswer{} // clear these: the original delivery already used them to answer
	run.Run = run.Run.Within(nonce)                         // new idempotency keys, so that steps really run again
	run.Run.Entry = scope.Of(cmp.Or(run.Run.Entry, rand.Text()), nonce)
	run.Run.SenderReplay = false
	e = run.On(e.With(r.mark))
	var err error
	if r.to != nil {
		err = r.post(ctx, s, e)
	} else {
		err = r.enter(s, e)
	}
	switch {
	case err == nil:
		r.progress.note(func(p *LetterProgress) {
			r.cursor.handled(at, p)
			p.Done++
			p.OrderLost = p.OrderLost || r.to == nil && s.Channel.Ordered && e.Get("partitionkey") != ""
		})
	case errors.Is(err, errRefused), errors.Is(err, event.ErrPayloadGone), errors.Is(err, egress.ErrPayload), errors.Is(err, backend.ErrTooLarge):
		r.progress.note(func(p *LetterProgress) {
			r.cursor.handled(at, p)
			if p.Failed++; p.Why == nil {
				p.Why = fmt.Errorf("event %s: %w", e.ID, err)
			}
		})
	case r.to != nil:
		return err // do not name the subscription: the target URL is the likely cause
	default:
		return fmt.Errorf("subscription %s of channel %s: %w", s.FullName(), s.Channel.LogName(), err)
	}
	return nil
}

// enter publishes an event to its subscription's redrive log.
func (r *replay) enter(s *flow.Step, e *event.Event) error {
	if err := payload.Lost(e.Payload); err != nil {
		return err
	}
	rec, err := r.store.Codec.Encode(r.store.Working, s.Channel, e, s.Steps().AppendTo(nil)...)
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

// errRefused means that the replay target rejected one event, but may accept others.
var errRefused = errors.New("it was refused")

// The number of attempts per event when replaying to a URL, and the initial backoff.
const (
	postAttempts = 5
	postPause    = 200 * time.Millisecond
)

// post sends e to the replay's target URL, with retries, and discards the answer.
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
