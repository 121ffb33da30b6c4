package replica

import (
	"slices"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/compare"
)

// Limits of the client that calls shadow services. Responses larger than shadowInMemory are read but not kept.
const (
	shadowConnections = 32
	shadowInMemory    = 1 << 20
)

// shadowClient returns the client for shadow services. It has its own connections, and does not send the steps' auth tokens.
func shadowClient(e *Engine) *egress.Client {
	c := e.Egress
	c.Token, c.MaxConnsPerHost, c.MaxReplyBytes = nil, shadowConnections, shadowInMemory
	digests := compare.Digests{
		InMemory: func() int { return channel.DefaultThreshold },
		Most:     func() int64 { return int64(e.Settings.MaxStructuredBytes) },
	}
	if e.Claims != nil {
		digests = compare.Digests{InMemory: e.Claims.Threshold, Most: e.Claims.Limit}
	}
	c.Payloads = digests
	return egress.New(c)
}

// shadows returns the results of comparing the selected steps with their shadow services.
func (o *operator) shadows(c adminapi.Choice, payloads bool) []adminapi.Shadow {
	var all []adminapi.Shadow
	for _, one := range o.Dispatcher.Shadows() {
		if !chosen(&c, one.Channel, one.Subscription) {
			continue
		}
		s := shadowOf(&one, payloads)
		if o.life.StepName != nil {
			s.ShadowName = o.life.StepName(s.Shadow)
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b adminapi.Shadow) int {
		return inOrder(
			adminapi.Step{Flow: a.Flow, Kind: a.Kind, Channel: a.Channel, Subscription: a.Subscription},
			adminapi.Step{Flow: b.Flow, Kind: b.Kind, Channel: b.Channel, Subscription: b.Subscription},
		)
	})
	return all
}

func shadowOf(s *channel.Shadowed, payloads bool) adminapi.Shadow {
	flow, kind := flowOf(s.Channel, s.Subscription)
	known := s.Report.Summary(payloads)
	out := adminapi.Shadow{
		Flow: flow, Kind: kind, Channel: s.Channel.Log().Name, Subscription: s.Subscription.FullName(),
		Name: s.Subscription.StepName(), Destination: s.Subscription.Subscriber.Display(), Shadow: s.Subscription.Shadow.Target.Display(),
		Share: s.Subscription.Shadow.Share, Since: s.Since,
		Compared: known.Same + known.Different, Different: known.Different, Failed: known.Failed, Skipped: known.Skipped,
		Problem: known.Problem, StepTook: timesOf(known.Step), ShadowTook: timesOf(known.Shadow),
	}
	for _, d := range known.Differences {
		out.Differences = append(out.Differences, adminapi.Difference{
			At: d.At, Events: d.Events, ID: d.ID, Source: d.Source, Step: d.Step, Shadow: d.Shadow,
		})
	}
	return out
}

func timesOf(all []compare.Calls) adminapi.Times {
	calls := make([]adminapi.Calls, len(all))
	for i, c := range all {
		calls[i] = adminapi.Calls(c)
	}
	return adminapi.NewTimes(calls)
}
