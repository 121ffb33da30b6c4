package replica

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	flows "github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

// operator serves the routes of adminapi.
type operator struct {
	*Replica
	life *Life
}

// locator is a backend that combines several backends. See swapbackend.Backend.Location.
type locator interface {
	Location(log string) (at, target string)
}

// guardAPI returns the guard of the admin API's routes.
func guardAPI(life *Life) adminapi.Guard {
	if life.Guard == nil {
		return nil
	}
	return func(w http.ResponseWriter, r *http.Request, namespace string, act bool) bool {
		switch {
		case !act:
			return life.Guard(w, r, namespace)
		case life.Actors == nil:
			http.Error(w, "nobody may change anything here", http.StatusForbidden)
			return false
		}
		return life.Actors(w, r, namespace)
	}
}

// Flows implements adminapi.Operator.
func (o *operator) Flows(ctx context.Context, c adminapi.Choice) ([]adminapi.Step, error) {
	var names []channel.Status
	statuses, err := o.Dispatcher.Statuses(ctx, func(ch *channel.Channel, s *channel.Subscription) bool {
		wanted := chosen(&c, ch, s)
		if wanted && c.NamesOnly {
			names = append(names, channel.Status{Channel: ch, Subscription: s})
		}
		return wanted && !c.NamesOnly
	})
	ofRemoved := o.countMovedLetters(ctx, statuses)
	o.uncountCancelled(ctx, statuses)
	statuses = append(statuses, names...)
	steps := make([]adminapi.Step, 0, len(statuses))
	streams := o.Dispatcher.StreamStatus()
	for i := range statuses {
		step := stepOf(&statuses[i])
		if status, has := streams[step.Channel]; has {
			step.Stream = &status
		}
		if b, is := o.engine.Backend.(locator); is {
			step.Backend, step.MovesTo = b.Location(step.Channel)
		}
		step.DeadOfRemoved = min(step.DeadLetters, ofRemoved[step.Subscription])
		step.History = o.Dispatcher.HasHistory(statuses[i].Channel)
		if s := statuses[i].Subscription; s != nil {
			edits := o.Dispatcher.Edits(s.UID)
			step.Edited, step.EditedBefore = edits.Last, edits.Before
		}
		if s := statuses[i].Subscription; s != nil {
			if step.Circle = o.Dispatcher.CircleOf(s); !c.NamesOnly {
				step.Servers = o.Servers(s)
			}
		}
		if s := statuses[i].Subscription; s != nil && s.Subscriber != nil && !c.NamesOnly {
			step.RoundTrip, step.Apart = o.sender.RoundTrip(s.Subscriber), whyApart(s)
			if o.life != nil && o.life.Describe != nil {
				o.life.Describe(&step, s.Subscriber.URL)
			}
		}
		if !c.NamesOnly {
			if err := o.Dispatcher.Room(statuses[i].Channel); errors.Is(err, backend.ErrFull) {
				step.Full = err.Error()
			}
		}
		steps = append(steps, step)
	}
	if !c.NamesOnly {
		steps = withoutLostBranches(steps)
	}
	steps = o.withConditions(&c, steps)
	slices.SortFunc(steps, inOrder)
	return steps, err
}

// Pause implements adminapi.Operator.
func (o *operator) Pause(ctx context.Context, c adminapi.Choice, paused bool) ([]adminapi.Step, error) {
	if o.life.Pause == nil {
		return nil, &adminapi.Error{
			Status: http.StatusNotImplemented,
			Text: "a dispatcher of a cluster pauses no steps: \"kubectl sidestep pause\" does, or the annotation " +
				adminapi.PausedAnnotation + " of their SidestepChannel",
		}
	}
	var names []string
	_, err := o.Dispatcher.Statuses(ctx, func(ch *channel.Channel, s *channel.Subscription) bool {
		if s != nil && chosen(&c, ch, s) {
			names = append(names, s.FullName())
		}
		return false // skip the backend query; only the names are needed
	})
	switch {
	case err != nil:
		return nil, err
	case len(names) == 0:
		return nil, &adminapi.Error{
			Status: http.StatusNotFound,
			Text:   "no step is chosen by that: GET " + adminapi.FlowsPath + " lists the flows, channels and subscriptions that there are",
		}
	}
	if err := o.life.Pause(ctx, names, paused); err != nil {
		return nil, err
	}
	return o.Flows(ctx, c)
}

// chosen reports whether c selects the subscription s of ch. s is nil for a channel without subscriptions.
func chosen(c *adminapi.Choice, ch *channel.Channel, s *channel.Subscription) bool {
	flow, _ := flowOf(ch, s)
	subscription := ""
	if s != nil {
		subscription = s.FullName()
	}
	return c.Has(flow, ch.Log().Name, subscription)
}

// flowOf returns the "namespace/name" and kind of the flow that s belongs to. If s is nil, it returns the flow of c.
func flowOf(c *channel.Channel, s *channel.Subscription) (flow, kind string) {
	reply := ""
	if s != nil && s.Reply != nil {
		reply = s.Reply.Channel
	}
	if flow, kind = adminapi.FlowOfStep(c.Name, reply); flow != "" {
		flow = c.Namespace + "/" + flow
	}
	return flow, kind
}

func stepOf(s *channel.Status) adminapi.Step {
	flow, kind := flowOf(s.Channel, s.Subscription)
	step := adminapi.Step{Flow: flow, Kind: kind, Channel: s.Channel.Log().Name, PerKey: s.Channel.Ordered, Removed: s.Channel.Draining}
	if s.Channel.Trigger == nil {
		step.URL = s.Channel.URL
	}
	sub := s.Subscription
	if sub == nil {
		return step
	}
	step.Subscription, step.Name = sub.FullName(), timeline.StepName(sub.StepName())
	if part := sub.PartName(); sub.Subscriber != nil && part != step.Name {
		step.PartName = part
	}
	if sub.Source != nil {
		step.Kind, step.URL = stream.SourceKind, ""
	} else if sub.Sink != nil {
		step.Kind = stream.SinkKind
	}
	if sub.Calls != "" {
		flow, _ := adminapi.FlowOf(sub.Calls)
		step.CallsFlow = cmp.Or(flow, sub.Calls)
	}
	step.Unanswered, step.Unjoined, step.Workflow = s.Unanswered, s.Unjoined, sub.Workflow != nil
	step.Limited = s.Limited
	step.UnansweredFormer = s.Unanswered > 0 && sub.AnswersWithin == 0 && sub.Workflow == nil
	if s.Channel.Trigger != nil {
		step.Filter = s.Channel.Trigger.Filter.String()
	}
	if sub.Subscriber != nil {
		step.Destination = sub.Subscriber.Display()
		t := sub.Subscriber
		l := adminapi.Limit{InFlight: cmp.Or(t.MaxInFlight, t.PerKey.MaxInFlight), Rate: cmp.Or(t.Rate, t.PerKey.Rate), By: t.PerKey.By, PerPod: t.MaxInFlightPerPod}
		if t.Limited() {
			step.Limit = &l
		}
		if sub.Shadow != nil {
			step.Shadow = sub.Shadow.Target.Display()
		}
	}
	if s.Next != nil {
		step.Next = s.Next.FullName()
	}
	step.Reply, step.DeadLetterSink = destination(sub.Reply), destination(sub.DeadLetter)
	step.Lag, step.Waiting, step.Later, step.DeadLetters = s.Unsettled.Records, s.Waiting, s.Later, s.Kept.Records
	if at := s.Unsettled.Oldest; !at.IsZero() {
		step.Oldest = &at
	}
	step.Attempts, step.Passed, step.Arrived = s.Attempts, s.Passed, s.Arrived
	if s.Attempts > 0 {
		since, until := s.Since.UTC(), s.Until.UTC()
		step.AttemptSince = &since
		if !until.IsZero() {
			step.AttemptUntil = &until
		}
	}
	step.InFlight, step.Paused = s.State.InFlight, sub.Paused
	if err := cmp.Or(s.State.Err, s.Unknown, s.Stalled); err != nil {
		step.Problem = err.Error()
	}
	if s.Channel.Moved { // report the moved log instead of a pause, because resuming the step would not help
		step.Paused, step.Problem = false, flows.ErrLogMoved.Error()
	}
	return step
}

// whyApart returns why the dispatcher must call this step itself, or "" if a sidecar in the step's pod may call it.
func whyApart(s *channel.Subscription) string {
	switch {
	case s.Unrepeatable:
		return "it is not repeatable"
	case s.Apart():
		return "it has a shadow, or answers late"
	case s.Limited():
		return "it has a limit, which only dispatchers keep"
	}
	return ""
}

func destination(d *channel.Destination) string {
	switch {
	case d == nil:
		return ""
	case d.Channel != "":
		return d.Channel
	}
	return d.Target.Display()
}

// inOrder compares steps by flow, and then by the order in which events pass through them.
func inOrder(a, b adminapi.Step) int {
	return cmp.Or(
		cmp.Compare(cmp.Or(a.Flow, a.Channel), cmp.Or(b.Flow, b.Channel)),
		cmp.Compare(a.Kind, b.Kind),
		cmp.Compare(lastNumber(a.Channel), lastNumber(b.Channel)),
		cmp.Compare(a.Channel, b.Channel),
		cmp.Compare(a.Subscription, b.Subscription),
	)
}

// lastNumber returns the number at the end of a name, -1 if there is none.
func lastNumber(name string) int {
	n, err := strconv.Atoi(name[strings.LastIndexByte(name, '-')+1:])
	if err != nil {
		return -1
	}
	return n
}
