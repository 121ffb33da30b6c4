package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// fewEvents is the largest number of events that are replayed without confirmation.
const fewEvents = 10

// replaying holds the flags of the replay command.
type replaying struct {
	choice       adminapi.Choice
	to           adminapi.Replay
	since, until string
	step, rate   string
	dry, yes     bool
}

func (a *app) replayCommand() *cobra.Command {
	r := &replaying{rate: "100"}
	c := &cobra.Command{
		Use:   "replay FLOW",
		Short: "Send events again that were delivered, also to another address",
		Long: "Sends events again that were delivered: through the flow from its beginning, or\n" +
			"with --to to an address alone. What is about to be sent is shown first. Each\n" +
			"event has the attribute sidestepreplay. A flow keeps what it delivers if its\n" +
			"channel has spec.retain, such as 24h; for one that has not, this says how.",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usagef("say which flow: %s; \"%s\" lists them", c.UseLine(), a.next("flows"))
			}
			return nil
		},
		ValidArgsFunction: func(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return a.completeSteps(c, args, typed)
		},
		RunE: func(c *cobra.Command, args []string) error {
			if err := r.parse(time.Now()); err != nil {
				return err
			}
			rate, err := parseRate(r.rate)
			if err != nil {
				return err
			}
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			r.choice.Namespace = f.Namespace
			if r.step != "" {
				args = append(args, r.step)
			}
			if err := a.chosen(c.Context(), f, args, &r.choice); err != nil {
				return err
			}
			return a.replay(c.Context(), f, args[0], r, rate)
		},
	}
	f := c.Flags()
	f.StringVar(&r.since, "since", "", "only what was delivered since then: 2h ago, or 2026-01-31T12:00:00Z")
	f.StringVar(&r.until, "until", "", "only what was delivered until then")
	f.StringVar(&r.choice.Type, "type", "", "only events of this CloudEvents type")
	f.StringVar(&r.choice.Source, "source", "", "only events from this source")
	f.StringVar(&r.choice.ID, "id", "", "only the event with this id")
	f.IntVar(&r.choice.Limit, "limit", 0, "how many at most, the oldest first")
	f.StringVar(&r.step, "step", "", "begin with this `step`, with what came to it from the store")
	f.StringVar(&r.to.To, "to", "", "`URL` that gets the events, and no step does")
	f.StringVar(&r.to.Resume, "resume", "", "continue the interrupted replay that printed this `token`")
	f.StringVar(&r.rate, "rate", r.rate, "how many a second at most, or unlimited")
	f.BoolVar(&r.dry, "dry-run", false, "only show what would be sent")
	f.BoolVarP(&r.yes, "yes", "y", false, "do not ask")
	_ = c.RegisterFlagCompletionFunc("step", func(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) != 1 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return a.completeSteps(c, args, typed)
	})
	return c
}

func (r *replaying) parse(now time.Time) (err error) {
	for _, at := range []struct {
		flag, text string
		to         *time.Time
	}{{"--since", r.since, &r.to.Since}, {"--until", r.until, &r.to.Until}} {
		if at.text == "" {
			continue
		}
		if *at.to, err = adminapi.ParseTime(at.text, now); err != nil {
			return usagef("%s is %q: want how long ago, such as 2h, or a time such as 2026-01-31T12:00:00Z", at.flag, at.text)
		}
	}
	if r.to.Until.IsZero() {
		r.to.Until = now // pin the end time, so that events delivered after the preview are not replayed
	}
	if r.to.Until.Before(r.to.Since) {
		return usagef("--until is before --since: nothing was delivered between them")
	}
	return nil
}

func (a *app) replay(ctx context.Context, f *Fleet, flow string, r *replaying, rate float64) error {
	kept, err := one(f, func(d Dispatcher) ([]adminapi.Delivered, error) { return d.Delivered(ctx, r.choice, r.to) })
	if err != nil {
		return err
	}
	if len(kept) == 0 {
		return a.nothingRetained(ctx, f, flow, r)
	}
	events := int64(0)
	for i := range kept {
		events += kept[i].Events
	}
	if r.dry && a.asJSON() {
		return printJSON(a, kept...)
	}
	if !a.asJSON() {
		a.printDelivered(f, kept)
		if events == 0 && r.step != "" {
			a.screen.Printf("A step keeps what it gets from the store. What the step before hands on directly\n" +
				"is kept where the flow begins: leave out --step, or set shortCircuit: Never.\n")
		}
	}
	switch {
	case r.dry, events == 0:
		return nil
	case rate > 0 && float64(events)/rate > adminapi.LongestAction.Seconds():
		return usagef("that takes %s at %v a second, and a replay may take an hour: raise --rate, or send a part of the time by --until",
			terminal.Age(time.Duration(float64(events)/rate*float64(time.Second))), rate)
	case events > fewEvents && !r.yes:
		where := "through " + terminal.Text(flow)
		if r.to.To != "" {
			where = "to " + terminal.Text(r.to.To)
		}
		if !isTerminal(a.In) {
			return usagef("%d events would be sent again %s: add --yes if that is meant", events, where)
		}
		if err := a.ask(ctx, fmt.Sprintf("Send %s again %s?", plural(events, "event", "events"), where), errNotSent); err != nil {
			return err
		}
	}
	return a.sendDelivered(ctx, f, r, rate, events)
}

var errNotSent = errors.New("nothing was sent")

func (a *app) printDelivered(f *Fleet, kept []adminapi.Delivered) {
	const clock = "2 Jan 15:04:05"
	for i := range kept {
		k := &kept[i]
		what := terminal.Text(f.short(cmp.Or(k.Flow, k.Channel)))
		if len(kept) > 1 {
			what += " at " + stepName(&adminapi.Step{Name: k.Step, Destination: k.Destination, Subscription: k.Subscription})
		}
		if k.Events == 0 {
			a.screen.Printf("%s: no such event; what is delivered is kept for %s\n", what, terminal.Brief(k.Retain))
			continue
		}
		a.screen.Printf("%s: %s, %s\n  delivered %s to %s\n", what, plural(k.Events, "event", "events"), terminal.Size(k.Bytes),
			k.First.Local().Format(clock), k.Last.Local().Format(clock))
	}
}

// sendDelivered replays the events. If the dispatcher stops midway, no other is tried, because the replay would start over.
func (a *app) sendDelivered(ctx context.Context, f *Fleet, r *replaying, rate float64, events int64) error {
	b := a.notes.Bar()
	last, err := one(f, func(d Dispatcher) (adminapi.Progress, error) {
		return d.Replay(ctx, r.choice, r.to, rate, func(p adminapi.Progress) {
			b.Draw(p.Done+p.Failed, events, fmt.Sprintf("%d sent again", p.Done))
		})
	})
	b.End()
	if errors.Is(err, adminapi.ErrBroken) {
		err = errors.New("the dispatcher ended before all were sent")
	}
	if a.asJSON() {
		return cmp.Or(printJSON(a, last), err, notDone(last, "sent again"))
	}
	if ctx.Err() != nil {
		a.screen.Printf("Stopped: ")
	} else if err != nil && last == (adminapi.Progress{}) {
		return err
	}
	a.screen.Printf("%s sent again\n", plural(last.Done, "event", "events"))
	if last.Failed > 0 {
		a.screen.Printf("%d could not be sent: %s\n", last.Failed, terminal.Text(last.Why))
	}
	if last.Resume != "" {
		a.screen.Printf("To send the rest, repeat the command with\n  --resume %s\n", words(last.Resume))
	}
	if last.OrderLost {
		a.screen.Printf("Their channels keep the order of each key: these came after later ones of their key.\n")
	}
	return cmp.Or(err, notDone(last, "sent again"))
}

// nothingRetained returns the error for a flow that retains no events. The error says how to turn retention on, and how much disk
// space that takes.
func (a *app) nothingRetained(ctx context.Context, f *Fleet, flow string, r *replaying) error {
	const day = 24 * time.Hour
	steps, err := a.steps(ctx, f, r.choice)
	if err != nil {
		return err
	}
	how := "With spec.retain: 24h in its channelTemplate it does from then on"
	switch {
	case len(steps) > 0 && steps[0].Kind == "Broker":
		return fmt.Errorf("%s is a Broker, and what Brokers deliver is not kept", terminal.Text(flow))
	case len(steps) > 0 && f.Close != nil: // on a cluster, suggest a patch, because channelTemplate affects only new channels
		namespace, channel, _ := strings.Cut(steps[0].Channel, "/")
		how = "From then on it does with\n  kubectl -n " + words(namespace) + " patch sidestepchannel " + words(channel) +
			` --type merge -p '{"spec":{"retain":"24h"}}'` + "\nWrite retain: 24h into its channelTemplate, too"
	}
	cost := ""
	if rate, size := a.entering(ctx, f, r.choice); rate > 0 {
		cost = fmt.Sprintf("\nThat takes about %s of disk at its present rate, %s of %s each",
			terminal.Size(int64(rate*day.Seconds()*float64(size))), perSecond(rate), terminal.Size(size))
	}
	return fmt.Errorf("%s does not keep what it has delivered. %s%s", terminal.Text(flow), how, cost)
}

// recordBytes is the approximate size of a record, excluding its data.
const recordBytes = 512

// entering estimates the current rate (per second) and size of the events entering a flow. The rate is 0 if idle or unknown.
func (a *app) entering(ctx context.Context, f *Fleet, choice adminapi.Choice) (rate float64, size int64) {
	choice = adminapi.Choice{Namespace: choice.Namespace, Flow: choice.Flow, Channel: choice.Channel}
	steps, err := a.flowSteps(ctx, f, choice)
	if err != nil || len(steps) == 0 {
		return 0, 0
	}
	choice.Limit = adminapi.MaxListed
	seen, err := a.seen(ctx, f, choice)
	if err != nil {
		return 0, 0
	}
	bytes, calls := int64(0), int64(0)
	for i := range seen.Events {
		for j := range seen.Events[i].Hops {
			if h := &seen.Events[i].Hops[j]; h.Leg == adminapi.ToStep && h.Namespace+"/"+h.Channel == steps[0].Channel {
				bytes, calls = bytes+h.Bytes, calls+1
			}
		}
	}
	for i := range steps {
		if steps[i].Channel == steps[0].Channel {
			rate += steps[i].Rate
		}
	}
	return rate, recordBytes + bytes/max(1, calls)
}
