package replica

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/sequence"
)

// replayChoice converts an admin API filter to the engine's replay filter.
func replayChoice(c *adminapi.Choice, r *adminapi.Replay) (channel.ReplayChoice, error) {
	if c.Reason != "" {
		return channel.ReplayChoice{}, &adminapi.Error{Status: http.StatusBadRequest, Text: "reason is for dead letters: these events were delivered"}
	}
	whole := c.Channel+c.Subscription == ""
	out := channel.ReplayChoice{Entered: whole, Since: r.Since, Until: r.Until, Limit: c.Limit, Resume: r.Resume, Of: func(log string, s *channel.Subscription) bool {
		namespace, name, _ := strings.Cut(log, "/")
		ch := &channel.Channel{Namespace: namespace, Name: name}
		return chosen(c, ch, s) && (!whole || begins(ch, s))
	}}
	if before := time.Now().Add(-c.OlderThan); c.OlderThan > 0 && (r.Until.IsZero() || before.Before(r.Until)) {
		out.Until = before
	}
	if c.ID+c.Source+c.Type != "" {
		is := func(want, got string) bool { return want == "" || want == got }
		out.Fits = func(e *event.Event) bool { return is(c.ID, e.ID) && is(c.Source, e.Source) && is(c.Type, e.Type) }
	}
	return out, nil
}

// begins reports whether c is the first channel of its flow. It is false only for the later channels of a Sequence or Parallel.
func begins(c *channel.Channel, s *channel.Subscription) bool {
	_, kind := flowOf(c, s)
	return kind != sequence.SequenceKind && kind != sequence.ParallelKind || sequence.IsEntrance(c.Name)
}

// Delivered implements adminapi.Replayer.
func (o *operator) Delivered(ctx context.Context, c adminapi.Choice, r adminapi.Replay) ([]adminapi.Delivered, error) {
	choice, err := replayChoice(&c, &r)
	if err != nil {
		return nil, err
	}
	all, err := o.Dispatcher.Delivered(ctx, choice)
	if errors.Is(err, letters.ErrResume) {
		return nil, &adminapi.Error{Status: http.StatusBadRequest, Text: err.Error()}
	} else if err != nil {
		return nil, err
	}
	out := make([]adminapi.Delivered, len(all))
	for i := range all {
		d := &all[i]
		step := stepOf(&channel.Status{Channel: d.Channel, Subscription: d.Subscription})
		out[i] = adminapi.Delivered{
			Flow: step.Flow, Kind: step.Kind, Channel: step.Channel, Subscription: step.Subscription, Destination: step.Destination, Step: step.Name,
			Retain: d.Channel.Retain, Events: d.Events, Bytes: d.Bytes,
		}
		if d.Events > 0 {
			out[i].First, out[i].Last = &d.First, &d.Last
		}
	}
	slices.SortFunc(out, func(a, b adminapi.Delivered) int {
		return inOrder(
			adminapi.Step{Flow: a.Flow, Kind: a.Kind, Channel: a.Channel, Subscription: a.Subscription},
			adminapi.Step{Flow: b.Flow, Kind: b.Kind, Channel: b.Channel, Subscription: b.Subscription},
		)
	})
	return out, nil
}

// Replay implements adminapi.Replayer.
func (o *operator) Replay(ctx context.Context, c adminapi.Choice, r adminapi.Replay, rate float64, tell func(adminapi.Progress)) error {
	choice, err := replayChoice(&c, &r)
	if err != nil {
		return err
	}
	var to *egress.Target
	if r.To != "" {
		to = &egress.Target{URL: r.To}
	}
	err = o.Dispatcher.Replay(ctx, choice, to, max(0, rate), progressOf(tell))
	switch {
	case err == nil:
		return nil
	case errors.Is(err, channel.ErrStopped):
		return adminapi.ErrBroken
	}
	return fmt.Errorf("%w; the events are still kept", err)
}
