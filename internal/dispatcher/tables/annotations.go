package tables

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Annotations are the parsed annotations of a step's Service. The zero value means that none are set.
type Annotations struct {
	// Reference sends the step a URL instead of a large payload, and HTTPLink makes that always an http URL. NoKey omits the
	// Idempotency-Key header. MaxInFlight and Rate limit the calls to the step. See egress.Target.
	Reference   bool
	HTTPLink    bool
	NoKey       bool
	MaxInFlight int
	Rate        float64
	// PerPod limits the events in flight to each pod. PerPodIgnored means that this limit was set on a Knative Service, and has no effect.
	PerPod        int
	PerPodIgnored bool
	// Service is set by the caller, for a Service that lists its own pods. See egress.Target.Service.
	Service string
	// LimitOf is set by the caller. See egress.Target.LimitOf.
	LimitOf string
	// LimitBy, if set, names an event attribute. MaxInFlight and Rate then apply separately to each value of that attribute.
	LimitBy string
	// ReadEarly ("true" or "false") says whether the step may start receiving a large event while the previous step is still writing it. If
	// it is empty, that is allowed except through a proxy. The caller sets BehindProxy for a Knative Service or a step in a mesh.
	ReadEarly   string
	BehindProxy bool
	// Function is set by the caller for a Knative Function, which reads early only if it asks to. The runtime for Python hands a body
	// that broke off to the handler as if it were whole.
	Function bool
	// LimitKey gives a step its own limits when it shares a server with other steps. IDPerLink gives the event a new id for each callback
	// URL; see egress.Target. Both are set by the caller, not by annotations.
	LimitKey  string
	IDPerLink bool
	// Unrepeatable keeps a crash from silently running the step twice for one event. AnswersWithin is how long the step has to post its
	// answer to a callback URL after responding with 202.
	Unrepeatable  bool
	AnswersWithin time.Duration
	// Shadow is a URL or the name of a Service in the same namespace. ShadowShare is the fraction of events it gets; 0 means all.
	Shadow      string
	ShadowShare float64
	// Wake is the URL path to GET in order to start a step that has scaled to zero. See egress.Target.Wake.
	Wake string
}

// FunctionLabel returns the key of a label that marks a Service as a Knative Function, or "" if there is none.
func FunctionLabel(labels map[string]string) string {
	for _, key := range []string{"function.knative.dev/runtime", "function.knative.dev/name", "function.knative.dev", "boson.dev/function"} {
		if labels[key] != "" {
			return key
		}
	}
	return ""
}

// Limited reports whether the step has a concurrency limit, a rate limit or per-key queues.
func (a *Annotations) Limited() bool {
	return a.MaxInFlight > 0 || a.PerPod > 0 || a.Rate > 0 || a.LimitBy != ""
}

// OfKnativeService adapts the annotations to a Knative Service: it removes any per-pod limit, and sets PerPodIgnored to warn the user. The
// limit would make requests wait in the dispatcher. Knative's autoscaler would not see them there, and would add no pods.
func (a *Annotations) OfKnativeService() { a.PerPod, a.PerPodIgnored = 0, a.PerPod > 0 }

// CheckTarget returns an error if the step cannot be the target of a workflow.
func (a *Annotations) CheckTarget() error {
	if a.Shadow != "" || a.AnswersWithin > 0 || a.Reference {
		return errors.New("has a shadow, late answers or data by reference, which only a step of a flow can have; " +
			"make it the step of a Sequence, and name that here")
	}
	return nil
}

// Apply sets the fields of a target that come from annotations.
func (a *Annotations) Apply(t *egress.Target) {
	if a.LimitBy == "" {
		a.limit(t)
		t.LimitOf = a.LimitOf
	} else {
		t.PerKey, t.LimitKey = egress.KeyLimit{By: a.LimitBy, MaxInFlight: a.MaxInFlight, Rate: a.Rate}, a.LimitKey
		t.Service = a.Service
	}
	t.MaxInFlightPerPod, t.PerPodIgnored = a.PerPod, a.PerPodIgnored
	t.Reference, t.HTTPLink, t.IDPerLink, t.NoKey, t.Wake = a.Reference, a.HTTPLink, a.IDPerLink, a.NoKey, a.Wake
	switch {
	case a.ReadEarly == "false", a.ReadEarly == "" && a.Function:
		t.Early = egress.EarlyNever
	case a.ReadEarly == "" && a.BehindProxy:
		t.Early = egress.EarlyInPod
	}
}

func (a *Annotations) limit(t *egress.Target) {
	if t.Service = a.Service; a.Limited() || a.Service != "" {
		t.MaxInFlight, t.MaxInFlightPerPod, t.Rate, t.LimitKey = a.MaxInFlight, a.PerPod, a.Rate, a.LimitKey
	}
}

// Annotation holds the parser and the fallback value for one annotation of a step.
type Annotation struct {
	Read func(text string) error
	// Careful is a safe fallback. In a cluster, it is used in place of an annotation value that does not parse.
	Careful string
}

// Fields returns the parsers of a step's annotations, keyed by annotation name. Each parser stores its result in a.
func (a *Annotations) Fields() map[string]Annotation {
	return map[string]Annotation{
		"sidestep.dev/payload":               field(&a.Reference, Choice("reference", "value"), "value"),
		"sidestep.dev/link":                  field(&a.HTTPLink, Choice("http", "file"), "http"),
		"sidestep.dev/max-in-flight":         field(&a.MaxInFlight, sequence.ParsePlaces, "1"),
		"sidestep.dev/max-in-flight-per-pod": field(&a.PerPod, sequence.ParsePlaces, "1"),
		"sidestep.dev/rate":                  field(&a.Rate, sequence.ParseRate, "1/s"),
		"sidestep.dev/limit-by":              field(&a.LimitBy, attributeName, "specversion"), // all events have the same specversion, so this fallback is one shared limit
		"sidestep.dev/read-early":            field(&a.ReadEarly, trueOrFalse, "false"),
		"sidestep.dev/repeatable":            field(&a.Unrepeatable, Choice("false", "true"), "false"),
		"sidestep.dev/idempotency-key":       field(&a.NoKey, Choice("false", "true"), "true"),
		"sidestep.dev/answers-within":        field(&a.AnswersWithin, join.ParseWithin, "7d"),
		"sidestep.dev/shadow":                field(&a.Shadow, func(text string) (string, error) { return text, nil }, ""),
		"sidestep.dev/shadow-share":          field(&a.ShadowShare, sequence.ParseShare, "1%"),
		"sidestep.dev/wake":                  field(&a.Wake, wakePath, egress.NoWake),
	}
}

func field[T any](to *T, parse func(string) (T, error), careful string) Annotation {
	return Annotation{Careful: careful, Read: func(text string) (err error) {
		*to, err = parse(text)
		return err
	}}
}

func attributeName(text string) (string, error) {
	if text == "" || text == "data" || len(text) > 63 || strings.Trim(text, "abcdefghijklmnopqrstuvwxyz0123456789") != "" {
		return "", fmt.Errorf("want the name of an attribute in lower case and without ce-, such as subject or customer, got %.80q", text)
	}
	return text, nil
}

func wakePath(text string) (string, error) {
	if text == "true" {
		return "", nil
	}
	if u, err := url.ParseRequestURI(text); text != egress.NoWake && (err != nil || text[0] != '/' || u.EscapedPath() != text || len(text) > 256) {
		return "", fmt.Errorf("want true or false in quotes, or a path without a query, such as /ready, got %.80q", text)
	}
	return text, nil
}

func trueOrFalse(text string) (string, error) {
	_, err := Choice("true", "false")(text)
	return text, err
}

// Choice returns a parser that maps the first given text to true and the second to false, and rejects anything else.
func Choice(yes, no string) func(string) (bool, error) {
	return func(text string) (bool, error) {
		if text != yes && text != no {
			return false, fmt.Errorf("want %s or %s in quotes, got %q", yes, no, text)
		}
		return text == yes, nil
	}
}
