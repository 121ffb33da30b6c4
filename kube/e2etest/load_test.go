package e2etest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// flow is a Sequence under test, with a client that posts events to it and a collector that receives its replies.
type flow struct {
	*scene
	address string
	refused map[string]int // counts of refused requests as of the last call of f.untroubled
}

type posted struct {
	Accepted []string       `json:"accepted"`
	Refused  map[string]int `json:"refused"`
	Posting  int            `json:"posting"`
}

type collected struct {
	Came map[string]struct {
		Times int           `json:"times"`
		Way   string        `json:"way"`
		Link  string        `json:"link"`
		Took  time.Duration `json:"took"`
	} `json:"came"`
	Wrong []string `json:"wrong"`
}

// patient is a delivery spec with enough retries to outlast a pod restart. It also covers the moment after a Service's first pod
// becomes ready, when the node still refuses connections.
const patient = "{retry: 100, backoffPolicy: linear, backoffDelay: PT0.5S, timeout: PT10S}"

// sequence returns the YAML for a Sequence named "flow" that calls the given Services and replies to the Service "end".
func sequence(shortCircuit string, steps ...string) string {
	to := make([]string, len(steps))
	for i, s := range steps {
		to[i] = "ref: {apiVersion: v1, kind: Service, name: " + s + "}"
	}
	return sequenceTo(shortCircuit, patient, to)
}

// sequenceTo is like sequence, but takes each step as a YAML destination.
func sequenceTo(shortCircuit, delivery string, steps []string) string {
	var b strings.Builder
	fmt.Fprintf(&b, `
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: flow}
spec:
  channelTemplate:
    apiVersion: messaging.sidestep.dev/v1alpha1
    kind: SidestepChannel
    spec: {shortCircuit: %s}
  reply: {ref: {apiVersion: v1, kind: Service, name: end}}
  steps:
`, shortCircuit)
	for _, s := range steps {
		fmt.Fprintf(&b, "  - %s\n    delivery: %s\n", s, delivery)
	}
	return b.String()
}

// newFlow starts the steps, the collector and the Sequence.
func newFlow(t *testing.T, shortCircuit string, steps ...string) *flow {
	t.Helper()
	s := newScene(t)
	s.part("end", "collect")
	for _, step := range steps {
		s.part(step, "answer", "--name", step)
	}
	return s.flow(shortCircuit, steps...)
}

// flow creates the Sequence. Its steps and collector must already be running.
func (s *scene) flow(shortCircuit string, steps ...string) *flow {
	s.t.Helper()
	return s.flowOf(sequence(shortCircuit, steps...))
}

func (s *scene) flowOf(sequence string) *flow {
	s.t.Helper()
	s.apply(sequence)
	return s.made()
}

// made waits until the Sequence "flow" is ready, and returns it.
func (s *scene) made() *flow {
	s.t.Helper()
	s.ready("flows.knative.dev/v1", "Sequence", "flow")
	u := object("flows.knative.dev/v1", "Sequence", s.ns, "flow")
	if err := s.api.Get(s.ctx, client.ObjectKeyFromObject(u), u); err != nil {
		s.t.Fatal(err)
	}
	return &flow{scene: s, address: text(u, "status", "address", "url")}
}

// post starts a client pod that posts events to the flow.
func (f *flow) post(args ...string) {
	f.t.Helper()
	f.part("client", "post", append([]string{"--to", f.address}, args...)...)
}

// posted returns the client's report.
func (f *flow) posted() posted {
	f.t.Helper()
	var p posted
	await.For(f.t, "the client's report", func() error { return f.ask("GET", "client", "report", &p) })
	return p
}

func (f *flow) collected() collected {
	f.t.Helper()
	var c collected
	await.For(f.t, "the collector's report", func() error { return f.ask("GET", "end", "report", &c) })
	return c
}

// A step appends one of these words to the event's Ce-Way header if it got the payload by reference, as a URL or as a file.
const (
	byLink = "link"
	byFile = "file"
)

// came checks that some event reached the collector through the given steps, such as "abc".
func (f *flow) came(way string) error {
	seen := map[string]int{}
	for _, a := range f.collected().Came {
		if a.Way == way {
			return nil
		}
		seen[a.Way]++
	}
	return fmt.Errorf("none came the way %s; ways of others: %v", way, seen)
}

// flowing waits until more events reach the collector.
func (f *flow) flowing() {
	f.t.Helper()
	had := len(f.collected().Came)
	await.For(f.t, "more events at the end", func() error {
		if n := len(f.collected().Came); n < had+10 {
			return fmt.Errorf("%d came since", n-had)
		}
		return nil
	})
}

// stop stops the client, and waits until every accepted event has reached the collector with its data intact.
func (f *flow) stop() collected {
	f.t.Helper()
	await.For(f.t, "the client to stop", func() error { return f.ask("POST", "client", "stop", nil) })
	var p posted
	await.For(f.t, "its last answers", func() error {
		if p = f.posted(); p.Posting > 0 {
			return fmt.Errorf("%d requests are under way", p.Posting)
		}
		return nil
	})
	if len(p.Accepted) == 0 {
		f.t.Fatalf("nothing was accepted: %v", p.Refused)
	}
	var c collected
	await.For(f.t, "all that was accepted", func() error {
		c = f.collected()
		missing := slices.DeleteFunc(slices.Clone(p.Accepted), func(id string) bool { return c.Came[id].Times > 0 })
		if len(missing) > 0 {
			return fmt.Errorf("of %d accepted %d are missing, such as %s", len(p.Accepted), len(missing), missing[0])
		}
		return nil
	})
	if n := p.Refused["404"]; n > 0 {
		f.t.Errorf("%d requests were answered that there is no such channel", n)
	}
	if len(c.Wrong) > 0 {
		f.t.Errorf("%d events came with wrong data, such as %s", len(c.Wrong), c.Wrong[0])
	}
	again := 0
	for a := range maps.Values(c.Came) {
		again += a.Times - 1
	}
	f.t.Logf("%d accepted, none missing, %d came again; refused: %v", len(p.Accepted), again, p.Refused)
	return c
}
