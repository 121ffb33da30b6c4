package replica

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
)

// editedOrder is a replica with a Sequence whose steps the tests change. The step "approve" answers later through a link, "ship"
// responds with 400, and "prep" is a nested flow.
type editedOrder struct {
	*Replica
	t       *testing.T
	backend backend.Backend
	steps   string // base URL of the steps
	links   chan string
}

func newEditedOrder(t *testing.T) *editedOrder {
	t.Helper()
	c, e := config(t)
	o := &editedOrder{t: t, backend: e.Backend, links: make(chan string, 8)}
	steps := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if link := r.Header.Get("Ce-Answerlink"); link != "" {
			o.links <- link
			w.WriteHeader(http.StatusAccepted)
			return
		}
		w.WriteHeader(http.StatusBadRequest)
	}))
	t.Cleanup(steps.Close)
	o.steps = steps.URL
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	o.must(err)
	room, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": memstore.New()}, Current: "main", Keys: keys})
	o.must(err)
	e.Claims, err = channel.NewClaims(channel.ClaimsConfig{Room: room})
	o.must(err)
	e.Links = room.Handler()
	o.Replica, err = open(c, e)
	o.must(err)
	ended := make(chan error, 1)
	go func() { ended <- o.Serve(t.Context(), Life{}) }()
	t.Cleanup(func() {
		http.DefaultClient.CloseIdleConnections()
		if served, closed := <-ended, o.Close(); served != nil || closed != nil {
			t.Error(served, closed)
		}
	})
	return o
}

func (o *editedOrder) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

func (o *editedOrder) apply(steps string, paused bool) {
	o.t.Helper()
	table := &channel.Table{Channels: []*channel.Channel{{Namespace: "n", Name: "prep"}}}
	for i, step := range strings.Fields(steps) {
		name := fmt.Sprint("order-kn-sequence-", i)
		s := &channel.Subscription{
			UID: name, Namespace: "n", Name: name, Step: step, Paused: paused, Part: flow.Part{Flow: "order", Number: i},
			Subscriber: &egress.Target{URL: o.steps + "/" + step},
		}
		switch step {
		case "approve":
			s.AnswersWithin = 10 * waitTimeout
		case "prep":
			s.Subscriber, s.Calls = nil, "n/prep"
		}
		_, err := o.backend.EnsureLog(o.t.Context(), backend.Log{Name: "n/" + name})
		o.must(err)
		o.must(o.backend.EnsureGroup(o.t.Context(), "n/"+name, backend.Group{Name: name}))
		table.Channels = append(table.Channels, &channel.Channel{Namespace: "n", Name: name, Subscriptions: []*channel.Subscription{s}})
	}
	_, err := o.Dispatcher.Apply(table)
	o.must(err)
}

// post stores the event o1 for the second step.
func (o *editedOrder) post() {
	o.t.Helper()
	v := o.Dispatcher.Hold()
	defer v.Release()
	o.must(o.Dispatcher.Publish(o.t.Context(), v.ByLog("n/order-kn-sequence-1"), &event.Event{SpecVersion: "1.0", ID: "o1", Source: "/shop", Type: "t"}))
}

// says repeats the given CLI command until its output contains want.
func (o *editedOrder) says(line, want string) {
	o.t.Helper()
	_, _, admin := o.Addresses()
	var out bytes.Buffer
	defer func() { o.t.Logf("%s:\n%s", line, &out) }()
	await.For(o.t, want, func() bool {
		out.Reset()
		command.Run(o.t.Context(), command.Program{
			Name: "sidestep", Args: append(strings.Fields(line), "-n", "n"), Stdout: &out, Stderr: &out,
			Connect: func(context.Context, command.Cluster) (*command.Fleet, error) {
				return &command.Fleet{Namespace: "n", Dispatchers: []command.Dispatcher{{Name: admin, Client: &adminapi.Client{URL: "http://" + admin}}}}, nil
			},
		})
		return strings.Contains(out.String(), want)
	})
}

func TestADeadLetterNamesTheStepThatFailedAfterAnEdit(t *testing.T) {
	t.Parallel()
	o := newEditedOrder(t)
	o.apply("check ship", false)
	o.post()
	o.says("why o1", "dead letter at ship")
	for _, steps := range []string{"check prep ship", "check extra ship", "ship prep", "check prep"} {
		o.apply(steps, false)
		letters, err := (&operator{Replica: o.Replica}).DeadLetters(t.Context(), adminapi.Choice{}, false)
		if err != nil || len(letters) != 1 || !strings.HasSuffix(letters[0].Step, "ship") {
			t.Fatalf("with the steps %s: %+v, %v", steps, letters, err)
		}
		o.says("runs", "ship")
	}
	o.apply("check prep ship", false)
	o.says("why o1", "dead letter at ship")
}

func TestWhyTellsOfAnAnswerThatWaitsForAResume(t *testing.T) {
	t.Parallel()
	o := newEditedOrder(t)
	o.apply("check approve", false)
	o.post()
	o.says("why o1", "nobody has posted")
	o.apply("check approve", true)
	await.For(t, "the end of the term", func() bool {
		return !o.Dispatcher.Joins(func(*channel.Channel, *channel.Subscription) bool { return true })[0].Leads
	})
	_, token, _ := strings.Cut(<-o.links, channel.LateAnswerPath)
	l, err := o.Dispatcher.OpenLink(t.Context(), channel.LateAnswerPath+token)
	o.must(err)
	o.must(o.Dispatcher.TryAnswer(t.Context(), l, l.Choice("yes")))
	o.says("runs --reason pause", "the step to resume: its link was answered")
	o.says("why o1", "o1 is waiting: approve is paused")
	o.says("why o1", "sidestep resume")
}

func TestFlows_ShowsTheDeadLetterOfARemovedStepApart(t *testing.T) {
	t.Parallel()
	o := newEditedOrder(t)
	o.apply("check ship bill", false)
	o.post()
	o.says("why o1", "dead letter at ship")
	o.apply("check bill", false)
	o.says("flows", "(removed steps)")
}

func TestAStepKeepsItsDeadLettersWhenAnEditMovesIt(t *testing.T) {
	t.Parallel()
	o := newEditedOrder(t)
	o.apply("check ship", false)
	o.post()
	o.says("why o1", "dead letter at ship")
	o.apply("extra check ship", false)
	op := &operator{Replica: o.Replica}
	steps, err := op.Flows(t.Context(), adminapi.Choice{Flow: "n/order"})
	o.must(err)
	for _, s := range steps {
		choice, want := adminapi.Choice{Channel: s.Channel, Subscription: s.Subscription}, 0
		if s.Name == "ship" {
			want = 1
		}
		letters, err := op.DeadLetters(t.Context(), choice, false)
		o.must(err)
		runs, err := op.Runs(t.Context(), choice, false)
		o.must(err)
		runs = slices.DeleteFunc(runs, func(r adminapi.Run) bool { return r.Reason != string(channel.AsDeadLetter) })
		if s.DeadLetters != int64(want) || len(letters) != want || len(runs) != want {
			t.Errorf("%s counts %d dead letters, and lists %d letters and %d runs; want %d", s.Name, s.DeadLetters, len(letters), len(runs), want)
		}
		var dropped int64
		o.must(o.Dispatcher.DropLetters(t.Context(), letterChoice(&choice), func(p channel.LetterProgress) { dropped = p.Done }))
		if dropped != int64(want) {
			t.Errorf("%d dead letters of %s are dropped, want %d", dropped, s.Name, want)
		}
	}
}
