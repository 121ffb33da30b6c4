// Package roletest crosses each annotation of a Service with each role in which the Service can be called. Tests of files and of an API
// server share this table.
package roletest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
)

// Roles are the ways to call a Service. A workflow names its target "t".
var Roles = []string{"step", "trigger", "target", "reply", "sink", "workflow-sink", "shadow"}

// called is how a subscription calls the Service in one role.
type called struct {
	egress.Target
	*flow.Subscription
	role string
	once bool
}

func (c called) isStep() bool { return c.role == "step" || c.role == "trigger" }

const (
	sinks    = "reply sink workflow-sink"
	notSteps = sinks + " shadow target"
)

// rows has a value for each annotation, the roles that must warn of it, and what must be true in all other roles. Only a step can get a
// file link or read early, and a shadow never gets a key.
var rows = map[string]struct {
	value, warns string
	holds        func(called) bool
}{
	"answers-within":        {"1h", notSteps, func(c called) bool { return c.AnswersWithin == time.Hour }},
	"idempotency-key":       {"false", "", func(c called) bool { return c.NoKey || c.role == "shadow" }},
	"limit-by":              {"subject", sinks + " shadow", func(c called) bool { return c.PerKey.By == "subject" }},
	"link":                  {"http", "", func(c called) bool { return c.HTTPLink || !c.isStep() }},
	"max-in-flight":         {"2", sinks, func(c called) bool { return c.MaxInFlight == 2 }},
	"max-in-flight-per-pod": {"2", sinks, func(c called) bool { return c.MaxInFlightPerPod == 2 }},
	"payload":               {"reference", "shadow target", func(c called) bool { return c.Reference }},
	"rate":                  {"2/s", sinks, func(c called) bool { return c.Rate == 2 }},
	"read-early":            {"false", "", func(c called) bool { return c.Early == egress.EarlyNever || !c.isStep() }},
	"repeatable":            {"false", "shadow", func(c called) bool { return c.once }},
	"shadow":                {"http://127.0.0.1:3", notSteps, func(c called) bool { return c.Shadow != nil }},
	"shadow-share":          {"50%", notSteps, func(c called) bool { return c.Shadow != nil && c.Shadow.Share == 0.5 }},
	"wake":                  {"/healthz", "sink workflow-sink shadow", func(c called) bool { return c.Wake == "/healthz" }},
}

// Cells checks the subscription that calls the Service in a role, and what the user is told about it. s may be nil if it was refused.
type Cells func(role string, s *flow.Subscription, told string) error

// EachAnnotation calls test with the annotations to put on the Service.
func EachAnnotation(t *testing.T, test func(annotations map[string]string, check Cells)) {
	for key := range new(tables.Annotations).Fields() {
		row, known := rows[strings.TrimPrefix(key, "sidestep.dev/")]
		if !known {
			t.Fatalf("%s has no row in the table of roles", key)
		}
		annotations := map[string]string{key: row.value}
		if key == "sidestep.dev/shadow-share" {
			annotations["sidestep.dev/shadow"] = rows["shadow"].value
		}
		warning := regexp.MustCompile(key + "[,:]|only a step of a flow can have")
		test(annotations, func(role string, s *flow.Subscription, told string) error {
			warns := slices.Contains(strings.Fields(row.warns), role)
			if warns != warning.MatchString(told) || !warns && (s == nil || !row.holds(calledAs(role, s))) {
				return fmt.Errorf("%s as %s: want a warning: %t, got %q and %+v", key, role, warns, told, s)
			}
			return nil
		})
	}
}

func calledAs(role string, s *flow.Subscription) called {
	c := called{Subscription: s, role: role}
	switch role {
	case "target":
		c.Target, c.once = s.Workflow.Targets["t"].Target, slices.Contains(s.Workflow.Unrepeatable, "t")
	case "reply":
		c.Target, c.once = s.Reply.Target, s.Reply.Unrepeatable
	case "sink", "workflow-sink":
		c.Target, c.once = s.DeadLetter.Target, s.DeadLetter.Unrepeatable
	case "shadow":
		c.Target = s.Shadow.Target
	default:
		c.Target, c.once = *s.Subscriber, s.Unrepeatable && (s.Policy.Retry == 0 || s.StockRetry)
	}
	return c
}
