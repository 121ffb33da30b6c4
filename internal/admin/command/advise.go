package command

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// Sharing a pod is recommended only if it saves at least worthTime per event, or worthBytes of traffic per hour.
const (
	worthTime  = 100 * time.Microsecond
	worthBytes = 100 << 20
)

// Dispatchers cannot measure how much time a proxy adds to a call, so these are estimates. They come from the benchmark in
// docs/speed/performance.md that runs five steps as five Knative Services, and then as one.
const (
	proxyPerCall = 700 * time.Microsecond
	proxyPerMiB  = 2500 * time.Microsecond
)

// advice recommends running consecutive steps in one pod, and estimates the savings.
type advice struct {
	Flow  string   `json:"flow"`
	Steps []string `json:"steps"`
	// Between is the median time from one step's answer to the next step's call, and Network is the round-trip time. Both are
	// summed over the steps.
	Between time.Duration `json:"betweenNs"`
	Network time.Duration `json:"networkNs"`
	// Proxies is the estimated time saved by bypassing proxies. Cold is the additional time saved if the steps have scaled to zero.
	Proxies time.Duration `json:"proxiesNs"`
	Cold    time.Duration `json:"coldStartsNs"`
	// Copied is a cost of sharing a pod, in bytes per event. Data that the first step now gets as a URL would be copied into the pod.
	Copied int64 `json:"copiedBytes,omitempty"`
	// Rate is the events per second through these steps. BytesPerHour is the network traffic that would be saved.
	Rate         float64 `json:"rate"`
	BytesPerHour int64   `json:"bytesPerHour"`
	// Busy is how many events each step works on at a time, on average.
	Busy []float64 `json:"busy"`

	steps []*flowStep
}

func (a *advice) gain() time.Duration { return a.Between + a.Network + a.Proxies }

func (a *app) adviseCommand() *cobra.Command {
	patch := false
	c := &cobra.Command{
		Use:   "advise [FLOW]",
		Short: "Say which steps should share a pod, and what that saves",
		Long: "Says which steps of a flow should share a pod, what that saves by what was\n" +
			"measured in the last minutes, and what it costs in scaling. --patch prints how.",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeSteps,
		RunE: func(c *cobra.Command, args []string) error {
			if patch && len(args) == 0 {
				return usagef("say which flow: %s --patch", c.UseLine())
			}
			f, choice, err := a.connectTo(c, args)
			if err != nil {
				return err
			}
			all, err := a.advise(c.Context(), f, choice)
			switch {
			case err != nil:
				return err
			case patch:
				return a.printPatches(c.Context(), f, all)
			case a.asJSON():
				return printJSON(a, all...)
			}
			a.printAdvice(f, all)
			return nil
		},
	}
	c.Flags().BoolVar(&patch, "patch", false, "print what to apply for that, and nothing else")
	return c
}

// advise fetches recent activity from the dispatchers and recommends steps that should share a pod, the largest time saving first.
func (a *app) advise(ctx context.Context, f *Fleet, choice adminapi.Choice) ([]advice, error) {
	steps, err := a.flowSteps(ctx, f, choice)
	if err != nil {
		return nil, err
	}
	choice.Limit = adminapi.MaxListed
	seen, err := a.seen(ctx, f, choice)
	if err != nil {
		return nil, err
	}
	for i := range steps {
		if s := &steps[i]; s.Apart != "" && s.Calls > 0 {
			a.fail(terminal.Text(f.short(flowName(&s.Step)) + ": " + stepName(&s.Step) + " cannot share a pod: " + s.Apart))
		}
	}
	return adviceOn(steps, seen.Events), nil
}

// link holds measurements of the traffic between two steps that could share a pod.
type link struct {
	from, to *flowStep
	between  []time.Duration
	took     []time.Duration // durations of the calls to the second step
	bytes    int64           // bytes received from the first step, plus bytes sent to the second
	linked   int64           // bytes of data that the first step got as a URL instead of inline
}

// adviceOn finds consecutive steps that could share a pod but do not.
func adviceOn(steps []flowStep, events []adminapi.Event) []advice {
	at := make(map[string]*flowStep, len(steps))
	for i := range steps {
		at[steps[i].Subscription] = &steps[i]
	}
	links := make(map[*flowStep]*link) // keyed by link.from
	follows := make(map[*flowStep]bool)
	for i := range steps {
		from := &steps[i]
		to := at[from.Next]
		if from.Next == "" || to == nil || to.Calls == 0 || 2*to.InPod > to.Calls {
			continue
		}
		if l := measured(from, to, events); l != nil {
			links[from], follows[to] = l, true
		}
	}
	var all []advice
	for i := range steps {
		if first := &steps[i]; links[first] != nil && !follows[first] {
			if one := sumLinks(first, links); one.gain() >= worthTime || one.BytesPerHour >= worthBytes {
				one.Cold = coldStartsSaved(one.steps, events)
				all = append(all, one)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b advice) int { return int(b.gain() - a.gain()) })
	return all
}

// measured collects the delays and bytes of the hop between two steps, from events sorted newest first. It returns nil if there is nothing
// to advise: no event made the hop, or the steps already share a pod.
func measured(from, to *flowStep, events []adminapi.Event) *link {
	l := &link{from: from, to: to}
	for i := range events {
		var answered *adminapi.Hop
		for j := range events[i].Hops {
			h := &events[i].Hops[j]
			if h.Leg != adminapi.ToStep || h.Attempt != 1 {
				continue
			}
			switch h.Namespace + "/" + h.Subscription {
			case from.Subscription:
				if answered = nil; !h.Failed() {
					answered = h
				}
			case to.Subscription:
				if h.Travel == adminapi.InPod && len(l.between) == 0 {
					return nil
				}
				if answered != nil && h.Travel != adminapi.InPod && !h.Start.Before(answered.End()) {
					l.add(answered, h)
				}
				answered = nil
			}
		}
	}
	if len(l.between) == 0 {
		return nil
	}
	slices.Sort(l.between)
	slices.Sort(l.took)
	return l
}

// add records one event's calls to the two steps.
func (l *link) add(from, to *adminapi.Hop) {
	l.between, l.took = append(l.between, to.Start.Sub(from.End())), append(l.took, to.Took-to.Queued-to.ColdStart)
	if from.Reference {
		l.linked += from.Bytes
	}
	if !from.Reference || from.Bytes != to.Bytes { // count the answer's bytes, unless the step just returned the payload URL that it got
		l.bytes += to.Bytes
	}
	if !to.Reference {
		l.bytes += to.Bytes
	}
}

// inProxies estimates the time that a call to the second step spends in proxies. A fixed time per proxy could add up to more than the call
// took. So the median call time is split evenly among the proxies and the step, and no proxy is charged more than its share.
func (l *link) inProxies() time.Duration {
	n, mib := time.Duration(l.to.Proxies), float64(l.bytes)/float64(2*len(l.took))/(1<<20)
	return n * min(proxyPerCall+time.Duration(mib*float64(proxyPerMiB)), l.took[len(l.took)/2]/(n+1))
}

// coldStartsSaved estimates the cold start time that an event would save if the steps shared a pod. That pod still has to start once, so an
// event saves all its cold starts but the longest. The result is the median over the events that had a cold start.
func coldStartsSaved(steps []*flowStep, events []adminapi.Event) time.Duration {
	var saved []time.Duration
	for _, e := range events {
		var sum, longest time.Duration
		for i := range e.Hops {
			h := &e.Hops[i]
			if h.Leg == adminapi.ToStep && slices.ContainsFunc(steps, func(s *flowStep) bool { return s.Subscription == h.Namespace+"/"+h.Subscription }) {
				sum, longest = sum+h.ColdStart, max(longest, h.ColdStart)
			}
		}
		if sum > 0 {
			saved = append(saved, sum-longest)
		}
	}
	if slices.Sort(saved); len(saved) == 0 {
		return 0
	}
	return saved[len(saved)/2]
}

// sumLinks builds the advice to run first and the steps after it in one pod. It adds up what each step-to-step hop would save.
func sumLinks(first *flowStep, links map[*flowStep]*link) advice {
	one := advice{Flow: flowName(&first.Step), Rate: first.Rate, Copied: links[first].linked / int64(len(links[first].took))}
	add := func(s *flowStep) {
		one.steps, one.Steps = append(one.steps, s), append(one.Steps, stepName(&s.Step))
		one.Busy = append(one.Busy, s.Rate*s.Took.Seconds())
	}
	add(first)
	for l := links[first]; l != nil && len(one.steps) <= len(links); l = links[l.to] {
		add(l.to)
		n := int64(len(l.between))
		one.Between += l.between[n/2]
		one.Network += l.to.RoundTrip
		one.Proxies += l.inProxies()
		one.BytesPerHour += int64(float64(l.bytes/n) * l.to.Rate * 3600)
	}
	return one
}

func (a *app) printAdvice(f *Fleet, all []advice) {
	s := a.screen
	if len(all) == 0 {
		s.Printf("Nothing is to be gained by other pods, as far as the last events tell.\n")
		return
	}
	for i := range all {
		one := &all[i]
		if i > 0 {
			s.Printf("\n")
		}
		flow := terminal.Text(f.short(one.Flow))
		s.Printf("%s\n", s.Bold(s.Cut(flow+": "+inWords(one.Steps)+" in one pod", s.Width)))
		s.Printf("  up to %s less for an event: %s between steps, %s of network\n",
			s.Green(terminal.Brief(one.gain())), terminal.Brief(one.Between), terminal.Brief(one.Network))
		if one.Proxies > 0 {
			s.Printf("    and an estimated %s in proxies\n", terminal.Brief(one.Proxies))
		}
		if one.Cold > 0 {
			s.Printf("  %s less for an event that finds the steps at zero\n", s.Green(terminal.Brief(one.Cold)))
		}
		s.Printf("  %s an hour less on the network, at %.1f events a second\n", terminal.Size(one.BytesPerHour), one.Rate)
		if one.Copied > 0 {
			s.Printf("  but %s of each event, now passed as a link, is copied into the pod\n", terminal.Size(one.Copied))
		}
		var busy []string
		for _, n := range one.Busy {
			busy = append(busy, fmt.Sprintf("%.1f", n))
		}
		s.Printf("  %s\n", s.Cut("but they scale together: they work on "+inWords(busy)+" events at a time", s.Width-2))
		s.Printf("  How:  %s\n", terminal.Text(a.next("advise "+words(f.short(one.Flow))+" --patch")))
	}
}

// inWords joins words as "a, b and c".
func inWords(all []string) string {
	if n := len(all); n > 1 {
		return strings.Join(all[:n-1], ", ") + " and " + all[n-1]
	}
	return strings.Join(all, "")
}

// printPatches prints the configuration changes that carry out the advice.
func (a *app) printPatches(ctx context.Context, f *Fleet, all []advice) error {
	if len(all) == 0 {
		return errors.New("there is nothing to change: other pods would gain nothing, as far as the last events tell")
	}
	for i := range all {
		text, err := a.patch(ctx, f, &all[i])
		if errors.Is(err, ErrKnative) {
			var steps []string
			for _, s := range all[i].steps {
				steps = append(steps, s.Subscription)
			}
			err = a.colocate(ctx, f, all[i].Flow, steps, colocateFlags{})
		}
		if err != nil {
			return fmt.Errorf("%s cannot share a pod yet: %w", inWords(all[i].Steps), err)
		}
		a.screen.Printf("%s", terminal.Lines(text))
	}
	return nil
}
