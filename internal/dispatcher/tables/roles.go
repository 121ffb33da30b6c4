package tables

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/sequence"
)

// role is a way to call a Service other than as a step, for which all annotations hold.
type role string

const (
	asReply  role = "reply"
	asSink   role = "dead letter sink"
	asShadow role = "shadow"
)

// applyAs sets what the annotations ask of a reply or a dead letter sink, which may be nil. It warns of the rest in s.
func (a *Annotations) applyAs(r role, to *flow.Destination, s *flow.Subscription) {
	if to != nil && to.Channel == "" {
		to.Unrepeatable, to.Target.NoKey, to.Target.Reference, to.Target.Wake = a.Unrepeatable, a.NoKey, a.Reference, a.Wake
		a.warnOfIgnored(r, &to.Target, s)
	}
}

// warnOfIgnored adds the annotations that have no effect in the role r to s.IgnoredAnnotations.
func (a *Annotations) warnOfIgnored(r role, t *egress.Target, s *flow.Subscription) {
	var names []string
	for name, ignored := range map[string]bool{
		"answers-within":        a.AnswersWithin > 0,
		"limit-by":              a.LimitBy != "",
		"max-in-flight":         a.MaxInFlight > 0 && r != asShadow,
		"max-in-flight-per-pod": a.PerPod > 0 && r != asShadow || a.PerPodIgnored,
		"payload":               a.Reference && !t.Reference,
		"rate":                  a.Rate > 0 && r != asShadow,
		"repeatable":            a.Unrepeatable && r == asShadow,
		"shadow":                a.Shadow != "",
		"shadow-share":          a.ShadowShare > 0,
		"wake":                  a.Wake != "" && a.Wake != egress.NoWake && r != asReply,
	} {
		if ignored {
			names = append(names, "sidestep.dev/"+name)
		}
	}
	if slices.Sort(names); names == nil {
		return
	}
	remedy := "make the Service the step of a Sequence, and name that as the " + string(r)
	if r == asShadow {
		remedy = "give the shadow a Service that does not need this"
	}
	text := fmt.Sprintf("%s. the %s %s is called without regard to its %s: %s", s.IgnoredAnnotations, r, t.Display(), strings.Join(names, ", "), remedy)
	s.IgnoredAnnotations = strings.TrimPrefix(text, ". ")
}

// isStock reports whether d has the retries that Knative's webhook writes into each new Broker.
func isStock(d *sequence.Delivery) bool {
	return d.Retry != nil && *d.Retry == 10 && d.BackoffPolicy == sequence.BackoffExponential &&
		d.BackoffDelay != nil && *d.BackoffDelay == 200*time.Millisecond
}
