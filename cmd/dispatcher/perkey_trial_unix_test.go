//go:build unix && !lean

package main

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// storesEachStep is a build that stores an ordered event before every step.
const storesEachStep = "b6df77fc"

// Two dispatchers share a PerKey Sequence, and meet one disturbance after another while events flow. SIDESTEP_STORES_EACH_STEP can name
// an existing binary of the older build.
func TestEachKeyKeepsItsOrderThroughEveryDisturbance(t *testing.T) {
	if !long() {
		t.Skip("with SIDESTEP_LONG=1: it builds an older dispatcher, and each takeover takes long")
	}
	older := releasedBinary(t, storesEachStep, "SIDESTEP_STORES_EACH_STEP")
	kafka := os.Getenv(kafkabroker.Variable)
	if kafka == "" {
		kafka = kafkabroker.StartForTest(t, kafkabroker.Options{}).Address
	}
	for backend, other := range map[string]string{"nats": "kafka", "kafka": "nats"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			o := newOrderTrial(t, backend, kafka, older)
			o.during("an upgrade", firstInOrder, o.upgrade)
			o.steps.locked(func() { o.steps.copyKey = false })
			for _, d := range []struct {
				name    string
				promise orderPromise
				disturb func()
			}{
				{"retries", onceEach, func() { o.whileRetrying(o.goOn) }},
				{"a pause", endsOnNewest, o.pause},
				{"a redrive", onceEach, o.redrive},
				{"a new first step", onceEach, func() { o.edit("x", "a", "b", "c") }},
				{"a removed step", onceEach, func() { o.whileRetrying(func() { o.edit("a", "b", "c") }) }},
				{"swapped steps", onceEach, func() { o.edit("b", "a", "c") }},
				{"steps swapped back", onceEach, func() { o.whileRetrying(func() { o.edit("a", "b", "c") }) }},
				{"a kill", endsOnNewest, func() { o.kill(0) }},
				{"a kill during retries", endsOnNewest, func() { o.whileRetrying(func() { o.kill(1) }) }},
				{"a freeze", firstInOrder, func() { o.freeze(0) }},
				{"a move", onceEach, func() { o.move(other) }},
			} {
				o.during(d.name, d.promise, func() {
					o.awaitShortCircuits()
					d.disturb()
				})
			}
		})
	}
}

// orderTrial is a PerKey Sequence with its dispatchers, steps and senders.
type orderTrial struct {
	t     *testing.T
	steps *orderedSteps
	both  [2]*installation
	urls  [2]string
	keys  atomic.Int64

	namespace, stepsURL, servers, backend string
	stepNames                             []string

	posting   sync.RWMutex // senders read-lock it for each post
	entrances []string
}

func newOrderTrial(t *testing.T, backend, kafka, binary string) *orderTrial {
	o := &orderTrial{
		t: t, backend: backend, stepNames: lastingSteps, namespace: fmt.Sprint("n", rand.Uint32()),
		// The older build does not carry the key from step to step.
		steps: &orderedSteps{calls: map[stepAndKey]*keyCalls{}, posted: map[int]int{}, copyKey: true},
		servers: fmt.Sprintf(`claim-check: "store: file://%s", nats: "url: nats://%s", kafka: "brokers: ['%s']"`,
			t.TempDir(), brokertest.Start(t).Address, kafka),
	}
	o.stepsURL = strings.TrimSuffix(startEndpoint(t, o.steps).url(), "/")
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte(o.namespace), 32)[:32])), 0o600); err != nil {
		t.Fatal(err)
	}
	for n := range o.both {
		d := install(t, o.yaml(), "")
		d.binary, d.args = binary, []string{"--key", key}
		o.both[n], o.urls[n] = d, d.start(t)
	}
	o.postTo(o.urls[:]...)
	return o
}

func (o *orderTrial) yaml() string {
	var steps string
	for _, name := range o.stepNames {
		steps += fmt.Sprintf("  - {uri: '%s/%s', delivery: {retry: 1000, backoffPolicy: linear, backoffDelay: PT0.6S}}\n", o.stepsURL, name)
	}
	return fmt.Sprintf(`apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: flow, namespace: %s}
spec:
  channelTemplate:
    apiVersion: messaging.sidestep.dev/v1alpha1
    kind: SidestepChannel
    spec: {ordering: PerKey, partitions: 4}
  steps:
%s---
apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data: {backend: %s, %s}
`, o.namespace, steps, o.backend, o.servers)
}

// during runs check as a subtest. A failure ends the trial, because it can leave events behind.
func (o *orderTrial) during(name string, promise orderPromise, disturb func()) {
	trial := o.t
	passed := trial.Run(name, func(t *testing.T) {
		o.t = t
		o.check(promise, disturb)
	})
	if o.t = trial; !passed {
		trial.FailNow()
	}
}

// check runs a disturbance while events flow, waits until all are delivered, and checks the promise.
func (o *orderTrial) check(promise orderPromise, disturb func()) {
	before := o.count(&o.steps.finished)
	func() {
		var over atomic.Bool
		var senders sync.WaitGroup
		defer senders.Wait()
		defer over.Store(true)
		for range 8 {
			// Long-lived keys span the disturbance. Short-lived keys end within it, so that no later event hides a wrong end.
			senders.Go(func() { o.send(&over, 1<<30) })
			senders.Go(func() { o.send(&over, 4) })
		}
		o.goOn()
		disturb()
		o.goOn()
	}()
	await.For(o.t, "every event", o.steps.missing)
	o.awaitEmpty()
	found, repeats := o.steps.breaches(promise)
	o.t.Logf("%d events, %d calls repeated", o.count(&o.steps.finished)-before, repeats)
	if len(found) > 0 {
		o.t.Errorf("%d breaches:\n%s", len(found), strings.Join(found[:min(len(found), 8)], "\n"))
	}
}

// send posts the events of one new key after another. It gives a key up after a failed post, because a sender's repeat has no order.
func (o *orderTrial) send(over *atomic.Bool, eventsPerKey int) {
	for !over.Load() {
		key, accepted := int(o.keys.Add(1)), true
		for n := 1; n <= eventsPerKey && accepted && !over.Load(); n++ {
			o.posting.RLock()
			if accepted = postKeyed(o.entrances[rand.N(len(o.entrances))], key, int64(n)); accepted {
				o.steps.locked(func() { o.steps.posted[key] = n })
			}
			o.posting.RUnlock()
			// A slow machine would otherwise collect more events of a key than it can catch up with.
			for o.steps.unfinished(key) >= 12 && !over.Load() {
				time.Sleep(200 * time.Millisecond)
			}
			if !accepted || rand.N(2) == 0 { // otherwise the key's next event follows at once
				time.Sleep(rand.N(time.Second))
			}
		}
	}
}

func (o *orderTrial) postTo(urls ...string) {
	o.posting.Lock()
	defer o.posting.Unlock()
	o.entrances = urls
}

// count reads a counter of the steps.
func (o *orderTrial) count(counter *int) (n int) {
	o.steps.locked(func() { n = *counter })
	return n
}

func (o *orderTrial) awaitMore(what string, counter *int, more int) {
	want := o.count(counter) + more
	await.For(o.t, what, func() bool { return o.count(counter) >= want })
}

func (o *orderTrial) goOn() { o.awaitMore("more events to finish", &o.steps.finished, 100) }

func (o *orderTrial) api(n int) *adminapi.Client {
	return &adminapi.Client{URL: "http://" + o.both[n].admin}
}

// awaitSteps waits until both dispatchers report only steps for which the condition holds.
func (o *orderTrial) awaitSteps(what string, holds func(position int, s adminapi.Step) bool) {
	await.For(o.t, what, func() error {
		time.Sleep(200 * time.Millisecond) // each report queries every log
		for n := range o.both {
			steps, err := o.api(n).Flows(o.t.Context(), adminapi.Choice{})
			if err != nil {
				return err
			}
			for position, s := range steps {
				if !holds(position, s) {
					return fmt.Errorf("dispatcher %d reports %+v", n, s)
				}
			}
		}
		return nil
	})
}

func (o *orderTrial) awaitEmpty() {
	for range 2 { // a report is no snapshot, so an event can move behind it
		o.awaitSteps("empty logs", func(_ int, s adminapi.Step) bool { return s.Lag == 0 && s.Problem == "" })
	}
}

// awaitCalls waits until a dispatcher has made more calls whose metric has the label.
func (o *orderTrial) awaitCalls(n int, label string) {
	calls := func() (sum float64) {
		_, metrics := ask(http.MethodGet, "http://"+o.both[n].admin+"/metrics", nil)
		for line := range strings.Lines(metrics) {
			if strings.HasPrefix(line, "sidestep_hops_total{") && strings.Contains(line, label) {
				count, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
				sum += count
			}
		}
		return sum
	}
	before := calls()
	await.For(o.t, fmt.Sprintf("calls of dispatcher %d with %s", n, label), func() bool {
		time.Sleep(200 * time.Millisecond)
		return calls() >= before+10
	})
}

// awaitShortCircuits makes sure that the next disturbance hits events that skip logs, in both dispatchers.
func (o *orderTrial) awaitShortCircuits() {
	for n := range o.both {
		o.awaitCalls(n, `travel="short-circuited"`)
	}
}

func (o *orderTrial) refuse(status int) {
	o.steps.locked(func() { o.steps.refusal = status })
	if status != 0 {
		o.awaitMore("refusals", &o.steps.refused, 40)
	}
}

func (o *orderTrial) whileRetrying(disturb func()) {
	o.refuse(http.StatusServiceUnavailable)
	disturb()
	o.refuse(0)
}

// without runs f while senders avoid dispatcher n.
func (o *orderTrial) without(n int, f func(*installation)) {
	o.postTo(o.urls[1-n])
	o.awaitMore("calls to be under way", &o.steps.finished, 10)
	f(o.both[n])
	o.postTo(o.urls[:]...)
}

func (o *orderTrial) upgrade() {
	replace := func(d *installation) {
		d.terminate(o.t)
		d.binary = dispatcherBinary(o.t)
		d.start(o.t)
	}
	o.without(0, replace)
	for n := range o.both {
		o.awaitCalls(n, `leg="step"`)
	}
	o.whileRetrying(o.goOn)
	o.goOn()
	o.whileRetrying(func() { o.without(1, replace) })
}

func (o *orderTrial) pause() {
	second := adminapi.Choice{Namespace: o.namespace, Channel: "flow-kn-sequence-1"}
	for n := range o.both {
		if _, err := o.api(n).Pause(o.t.Context(), second); err != nil {
			o.t.Fatal(err)
		}
	}
	o.awaitSteps("a backlog", func(position int, s adminapi.Step) bool { return position != 1 || s.Paused && s.Lag >= 100 })
	for n := range o.both {
		if _, err := o.api(n).Resume(o.t.Context(), second); err != nil {
			o.t.Fatal(err)
		}
		o.awaitCalls(n, second.Channel)
	}
}

// redrive holds the senders back, because dead letters precede only the events that are posted after the redrive.
func (o *orderTrial) redrive() {
	o.refuse(http.StatusBadRequest)
	o.posting.Lock()
	defer o.posting.Unlock()
	o.awaitEmpty()
	o.refuse(0)
	if _, err := o.api(0).Redrive(o.t.Context(), adminapi.Choice{All: true}, adminapi.Unlimited, nil); err != nil {
		o.t.Fatal(err)
	}
}

func (o *orderTrial) configure() {
	for _, d := range o.both {
		d.configure(o.t, o.yaml())
	}
}

func (o *orderTrial) edit(steps ...string) {
	o.stepNames = steps
	o.configure()
	o.awaitSteps("the edit", func(position int, s adminapi.Step) bool {
		return position > 0 || strings.HasSuffix(s.Destination, "/"+steps[0])
	})
	o.goOn()
}

func (o *orderTrial) move(backend string) {
	o.backend = backend
	o.whileRetrying(func() {
		o.configure()
		o.awaitSteps("the move to begin", func(_ int, s adminapi.Step) bool { return strings.Contains(s.Backend+s.MovesTo, backend) })
	})
	o.awaitSteps("the move to end", func(_ int, s adminapi.Step) bool { return strings.Contains(s.Backend, backend) && s.MovesTo == "" })
	o.awaitShortCircuits()
}

func (o *orderTrial) kill(n int) {
	o.without(n, func(d *installation) {
		d.kill()
		o.goOn()
		d.start(o.t)
	})
	o.awaitCalls(n, `leg="step"`)
}

// freeze stops a dispatcher until the other dispatcher has delivered everything.
func (o *orderTrial) freeze(n int) {
	o.without(n, func(d *installation) {
		signal := func(s syscall.Signal) {
			if err := d.cmd.Process.Signal(s); err != nil {
				o.t.Error(err)
			}
		}
		signal(syscall.SIGSTOP)
		defer signal(syscall.SIGCONT)
		o.goOn()
		o.posting.Lock()
		defer o.posting.Unlock()
		await.For(o.t, "the takeover", o.steps.missing)
	})
	o.awaitCalls(n, `leg="step"`)
}
