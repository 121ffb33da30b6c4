package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

const (
	newsBroker = "---\n{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: news}}\n"
	inNews     = "sidestep.dev/broker: news"
)

// approver responds with 202 to all calls under /ask/, and records their answer links, keyed by the rest of the path.
type approver struct {
	*plainServer
	links sync.Map
}

func startApprover(t *testing.T) *approver {
	a := new(approver)
	a.plainServer = startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		name, asks := strings.CutPrefix(r.URL.Path, "/ask/")
		if asks {
			if strings.HasPrefix(name, "order") {
				w.Header().Set("Sidestep-Answer-Choices", "yes, no")
			}
			link := r.Header.Get("Sidestep-Answer-Link") + r.Header.Get("Ce-Answerlink")
			if name == "early" {
				ask(http.MethodPost, link, []byte(`"at once"`), "Content-Type", "application/json")
			}
			a.links.Store(name, link)
			w.WriteHeader(http.StatusAccepted)
		}
		return asks
	})
	return a
}

// asks returns the YAML fields of a task that calls the approver, and then waits for its callback.
func (a *approver) asks(name, within string) string {
	return "metadata: {sidestep.dev/answers-within: " + within + "}, " + a.post("ask/"+name, ".")
}

func (a *approver) link(t *testing.T, name string) string {
	t.Helper()
	await.For(t, "the link of "+name, func() bool { _, there := a.links.Load(name); return there })
	link, _ := a.links.Load(name)
	return link.(string)
}

// listensFor returns the fields of a task that waits for an event whose subject equals the input's "id" field.
func listensFor(eventType string) string {
	return "listen: {to: {one: {with: {type: " + eventType + "}, correlate: {id: {from: .subject, expect: '${ $workflow.input.id }'}}}}}"
}

func (i *installation) announce(t *testing.T, eventType, subject, data string) {
	t.Helper()
	await.For(t, "the Broker to take "+eventType, func() bool {
		status, _ := ask(http.MethodPost, "http://"+i.listen+"/default/news-kn-broker", []byte(data), "Content-Type", "application/json",
			"Ce-Specversion", "1.0", "Ce-Id", fmt.Sprint(eventType, subject, len(data)), "Ce-Source", "/", "Ce-Type", eventType, "Ce-Subject", subject)
		return status == http.StatusAccepted
	})
}

// awaitMailbox waits until a run is stored and waiting for a signal.
func (i *installation) awaitMailbox(t *testing.T, name string) {
	t.Helper()
	await.For(t, "the run "+name+" to wait", func() bool {
		runs, _ := (&adminapi.Client{URL: "http://" + i.admin}).Runs(t.Context(), adminapi.Choice{}, false)
		return slices.ContainsFunc(runs, func(r adminapi.Run) bool { return r.ID == name && r.Reason == adminapi.ForAnswer })
	})
}

func (i *installation) wantOutput(t *testing.T, name, want string) {
	t.Helper()
	if got := i.outputOf(name); !strings.HasPrefix(got, want) {
		runs, _ := (&adminapi.Client{URL: "http://" + i.admin}).Runs(t.Context(), adminapi.Choice{ID: name}, false)
		t.Fatalf("the run %s gives %.200s, want %.200s; it is stored as %+v", name, got, want, runs)
	}
}

func wantLinkStatus(t *testing.T, link, body string, want int) {
	t.Helper()
	var header []string
	if body != "" {
		header = []string{"Content-Type", "application/json"}
	}
	if status, text := ask(http.MethodPost, link, []byte(body), header...); status != want {
		t.Errorf("the link says %d %s, want %d", status, text, want)
	}
}

func TestWorkflowsWaitForEventsAnswersAndFlows(t *testing.T) {
	t.Parallel()
	a := startApprover(t)
	files := func(paid string) string {
		return newsBroker +
			workflowYAML("paid", inNews, "do: [a: {"+listensFor(paid)+"}]") +
			workflowYAML("later", inNews, "do: [a: {wait: PT1.5S}, b: {"+listensFor("paid")+"}]") +
			workflowYAML("all", inNews, "do: [a: {listen: {to: {all: [with: {type: open}, with: {type: go, data: '${ . > 1 }'}]}}}]") +
			workflowYAML("bored", inNews, "do: [a: {timeout: {after: PT0.3S}, "+listensFor("never")+"}]") +
			workflowYAML("ask", "", "do: [a: {"+a.asks("{id}", "1h")+"}]") +
			workflowYAML("hurry", "", "do: [a: {"+a.asks("{id}", "1s")+"}]") +
			workflowYAML("step", "sidestep.dev/targets: {t: {uri: '"+a.url()+"ask/step'}}",
				"do: [a: {metadata: {sidestep.dev/answers-within: 1h}, call: event, with: {target: t, event: {type: t}}}]") +
			workflowYAML("outer", "", "do: [a: {metadata: {sidestep.dev/parallel: 2}, for: {in: .}, do: [b: {run: {workflow: {namespace: default, name: ask, version: 1.0.0, input: {id: '${ $item }'}}}}]}]") +
			workflowYAML("starter", "", "do: [a: {run: {await: false, workflow: {namespace: default, name: ask, version: 1.0.0}}}]")
	}
	i := install(t, files("paid"), "")
	i.start(t)
	api := adminapi.Client{URL: "http://" + i.admin}
	start := func(workflow, name string) { i.startRun(t, workflow, name, `{"id":"`+name+`"}`) }
	large := `"` + strings.Repeat("x", 1<<20) + `"`

	i.announce(t, "paid", "before", "1")
	for _, c := range [][2]string{
		{"later", "before"},
		{"paid", "edited"},
		{"paid", "large"},
		{"all", "all-1"},
		{"all", "all-2"},
		{"bored", "bored"},
		{"ask", "early"},
		{"ask", "data"},
		{"ask", "failed"},
		{"ask", "cancelled"},
		{"hurry", "late"},
		{"step", "step"},
		{"starter", "detached"},
	} {
		start(c[0], c[1])
	}
	i.startRun(t, "outer", "outer", `["one", "two", "three"]`)
	i.wantOutput(t, "before", "[1]")
	i.wantOutput(t, "bored", "502 Timed out")
	i.wantOutput(t, "early", `"at once"`)
	i.wantOutput(t, "late", "502 Timed out: no answer came by")
	i.wantOutput(t, "detached", `{"id":"detached"}`)
	wantLinkStatus(t, a.link(t, "late"), "1", http.StatusGone)
	for _, name := range []string{"edited", "large", "all-1", "all-2", "data", "failed", "cancelled", "step", "outer"} {
		i.awaitMailbox(t, name)
	}
	i.announce(t, "paid", "large", large)
	i.wantOutput(t, "large", "["+large+"]")

	i.terminate(t)
	i.configure(t, files("settled"))
	i.start(t)
	i.announce(t, "paid", "edited", "2")
	i.wantOutput(t, "edited", "[2]")
	for _, event := range [][2]string{{"go", "1"}, {"go", "22"}, {"open", "3"}} {
		i.announce(t, event[0], "x", event[1])
	}
	i.wantOutput(t, "all-1", "[3,22]")
	i.wantOutput(t, "all-2", "[3,22]")
	wantLinkStatus(t, a.link(t, "data")+"?within=30m", "", http.StatusOK)
	for _, name := range []string{"data", "step", "detached", "two", "one", "three"} {
		wantLinkStatus(t, a.link(t, name), `{"by":"`+name+`"}`, http.StatusAccepted)
		wantLinkStatus(t, a.link(t, name), `"again"`, http.StatusOK)
	}
	i.wantOutput(t, "data", `{"by":"data"}`)
	i.wantOutput(t, "step", `{"by":"step"}`)
	i.wantOutput(t, "outer", `[{"by":"one"},{"by":"two"},{"by":"three"}]`)
	if _, err := api.Cancel(t.Context(), adminapi.Choice{ID: "cancelled"}, true); err != nil {
		t.Fatal(err)
	}
	wantLinkStatus(t, a.link(t, "cancelled"), "1", http.StatusGone)

	spent := a.link(t, "failed")
	wantLinkStatus(t, spent+"?failed", "no stock", http.StatusAccepted)
	i.wantOutput(t, "failed", "502 Reported failure: no stock")
	await.For(t, "a redrive to ask with a new link", func() bool {
		_, _ = api.Redrive(t.Context(), adminapi.Choice{ID: "failed"}, adminapi.Unlimited, nil)
		return a.link(t, "failed") != spent
	})
	wantLinkStatus(t, a.link(t, "failed"), "4", http.StatusAccepted)
	await.For(t, "the output after the redrive", func() bool { return i.outputOf("failed") == "4" })
	i.awaitNoRunOfItsOwn(t)
}

func TestTheEventOrAnswerThatWasSentFirstDecides(t *testing.T) {
	t.Parallel()
	a := startApprover(t)
	inner := workflowYAML("inner", "", "do: [a: {"+a.asks("inner", "1h")+"}]") + configYAML("  dispatch: 'drainOnDelete: 1s'\n")
	files := inner + newsBroker + workflowYAML("outer", "", "do: [a: {run: {workflow: {namespace: default, name: inner, version: 1.0.0}}}]") +
		workflowYAML("order", inNews, "do: [a: {fork: {compete: true, branches: [b: {"+a.asks("{id}", "1h")+"}, c: {"+listensFor("cancel")+"}]}}]")
	i := install(t, files, "")
	i.start(t)
	api := adminapi.Client{URL: "http://" + i.admin}
	names := []string{"order0", "order1", "order2", "order3"}
	for _, name := range names {
		i.startRun(t, "order", name, `{"id":"`+name+`"}`)
		a.link(t, name) // a run that moves to the leader is in its mailbox before it asks, too
		i.awaitMailbox(t, name)
	}
	if _, err := api.Pause(t.Context(), adminapi.Choice{All: true}); err != nil {
		t.Fatal(err)
	}
	for n, name := range names {
		if n%2 == 0 {
			i.announce(t, "cancel", name, "1")
		}
		ask(http.MethodPost, a.link(t, name)+"?answer=yes", nil)
		i.announce(t, "cancel", name, "22")
	}
	if _, err := api.Resume(t.Context(), adminapi.Choice{All: true}); err != nil {
		t.Fatal(err)
	}
	for n, name := range names {
		i.wantOutput(t, name, []string{"[1]", `{"answer":"yes"}`}[n%2])
	}

	// Remove a workflow while it waits for an inner workflow. Once restored, the outer workflow must still get the inner run's result.
	i.startRun(t, "outer", "outer", "{}")
	await.For(t, "both runs to wait", func() bool {
		runs, _ := api.Runs(t.Context(), adminapi.Choice{ID: "outer"}, false)
		return len(runs) == 2 && runs[0].Reason == adminapi.ForAnswer && runs[1].Reason == adminapi.ForAnswer
	})
	i.configure(t, inner)
	await.For(t, "the outer workflow to be held", func() bool {
		joins, err := api.Joins(t.Context(), adminapi.WaitChoice{})
		return err == nil && !slices.ContainsFunc(joins, func(j adminapi.Join) bool { return j.Name == "outer" })
	})
	wantLinkStatus(t, a.link(t, "inner"), "5", http.StatusAccepted)
	await.For(t, "the inner run to end", func() bool {
		runs, err := api.Runs(t.Context(), adminapi.Choice{Channel: "inner"}, false)
		return err == nil && len(runs) == 0
	})
	i.configure(t, files)
	i.wantOutput(t, "outer", "5")
}

// awaitNoRunOfItsOwn waits until no run is active. Dead letters and events stored for future listeners do not count.
func (i *installation) awaitNoRunOfItsOwn(t *testing.T) {
	t.Helper()
	await.For(t, "no run to be left", func() error {
		runs, err := (&adminapi.Client{URL: "http://" + i.admin}).Runs(t.Context(), adminapi.Choice{}, false)
		for _, r := range runs {
			if r.Reason != adminapi.AsDeadLetter && r.Reason != adminapi.ForParts {
				return fmt.Errorf("there is %+v", r)
			}
		}
		return err
	})
}

// An order is charged and then awaits approval, while the customer may cancel it. A slow second workflow refunds every order that
// is not approved.
func TestOrdersAreApprovedOrCancelledThroughKills(t *testing.T) {
	t.Parallel()
	embedded := func(testing.TB) outside { return outside{config: embeddedConfig} }
	for name, start := range map[string]func(testing.TB) outside{"embedded": embedded, "nats": startNATS, "kafka": startKafka} {
		t.Run(name, func(t *testing.T) {
			if t.Parallel(); name != "embedded" && !long() {
				t.Skip("with SIDESTEP_LONG=1: on a broker each restart takes long")
			}
			a, random, orders := startApprover(t), rand.New(rand.NewPCG(seed(t), 0)), scaled(30, 1000)
			i := install(t, newsBroker+workflowYAML("refund", "", "do: [a: {wait: PT1.2S}, b: {"+a.post("refund/{id}", ".id")+"}]")+
				workflowYAML("order", inNews+", sidestep.dev/channel: {deduplicate: 1h}", `do:
- charge: {`+a.post("charge/{id}", ".")+`}
- decide:
    fork:
      compete: true
      branches:
      - approval: {`+a.asks("{id}", "1h")+`, output: {as: .answer}}
      - cancellation: {`+listensFor("cancel")+`, output: {as: '"cancelled"'}}
- refund:
    if: . != "yes"
    run: {workflow: {namespace: default, name: refund, version: 1.0.0, input: '${ $workflow.input }'}}
    output: {as: $input}`)+configYAML(start(t).config), "")
			i.start(t)
			kills := random.Perm(3 * orders)[:scaled(2, 6)]
			turn := 0
			mayKill := func() {
				if turn++; slices.Contains(kills, turn) {
					time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond)
					i.kill()
					i.start(t)
				}
			}
			ends := []string{"yes", "no", "cancelled", "cancelled"} // every fourth order is cancelled before its run starts
			id := func(n int) string { return "order" + strconv.Itoa(n) }
			for n := range orders {
				if n%4 == 3 {
					i.announce(t, "cancel", id(n), "")
				}
				i.startRun(t, "order", id(n), `{"id":"`+id(n)+`"}`)
				mayKill()
			}
			for n := range orders {
				if end := ends[n%4]; n%4 == 2 {
					i.announce(t, "cancel", id(n), "")
				} else if n%4 < 2 {
					wantLinkStatus(t, a.link(t, id(n))+"?answer="+end, "", http.StatusAccepted)
				}
				mayKill()
			}
			for n := range orders {
				want, _ := json.Marshal(ends[n%4])
				i.wantOutput(t, id(n), string(want))
				mayKill()
			}
			i.awaitNoRunOfItsOwn(t)
			for n := range orders {
				charges, refunds := slices.Compact(a.keysOf("/charge/"+id(n))), slices.Compact(a.keysOf("/refund/"+id(n)))
				if len(charges) != 1 || len(refunds) != min(n%4, 1) {
					t.Errorf("%s is charged under the keys %q, and refunded under %q", id(n), charges, refunds)
				}
				// A cancelled order's approval link must be closed. Skip runs that were cancelled before they asked for approval.
				if _, asked := a.links.Load(id(n)); asked && n%4 >= 2 {
					wantLinkStatus(t, a.link(t, id(n))+"?answer=yes", "", http.StatusGone)
				}
			}
		})
	}
}
