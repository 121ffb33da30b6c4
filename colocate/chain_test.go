package colocate

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/colocate/sidecar"
	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func wantStory(t *testing.T, w *fixture, want string) {
	t.Helper()
	w.awaitReported(len(strings.Fields(want[strings.LastIndex(want, ": ")+1:])))
	if got := w.story(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// wantStoryInAnyOrder compares the recorded calls with want, ignoring their order. The order varies if an event is stored between
// steps, because different goroutines then report the calls.
func wantStoryInAnyOrder(t *testing.T, w *fixture, want string) {
	t.Helper()
	parts := func(story string) string {
		hops, ends, _ := strings.Cut(story, ": ")
		h, e := strings.Split(hops, "; "), strings.Fields(ends)
		slices.Sort(h)
		slices.Sort(e)
		return strings.Join(h, "; ") + ": " + strings.Join(e, " ")
	}
	w.awaitReported(len(strings.Fields(want[strings.LastIndex(want, ": ")+1:])))
	if got := w.story(); parts(got) != parts(want) {
		t.Errorf("got  %s\nwant %s, in any order", got, want)
	}
}

func TestAChainRunsInItsPodAndIsSettledOnce(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b", "c")
	w.pod("p", nil, w.steps...)
	w.apply("p")
	w.publish(ev("1"))
	w.settled()
	wantStory(t, w, "step a p stored 200; step b p colocated 200; step c p colocated 200: completed")
	if got := w.steps[2].calls()[0].Header.Get("ce-type"); got != "t>a>b" {
		t.Errorf("the last step got type %s", got)
	}
}

func TestAnOlderSidecarRunsNoChainThatCarriesAttributes(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	for _, c := range w.seq {
		c.Carry, c.ShortCircuit = "subject", channel.Always
	}
	w.pod("p", nil, w.steps...)
	w.apply("p")
	w.pods.mu.Lock()
	older := *w.pods.pods["p"].usable.Load()
	older.Carries = false
	w.pods.pods["p"].usable.Store(&older)
	w.pods.mu.Unlock()
	w.publish(ev("1"))
	w.settled()
	wantStory(t, w, "step a plain stored 200; step b plain short-circuited 200: completed")
}

// A step must get the same request whether a sidecar or the dispatcher calls it (docs/flows/guarantees.md).
func TestStepsAreSentTheSameWithAndWithoutASidecar(t *testing.T) {
	t.Parallel()
	edits := map[string]func(w *fixture){
		"binary":     func(*fixture) {},
		"structured": func(w *fixture) { w.seq[1].Subscriptions[0].Policy.Format = egress.Structured },
		"with a password": func(w *fixture) {
			for _, c := range w.seq {
				target := c.Subscriptions[0].Subscriber
				target.URL = strings.Replace(target.URL, "://", "://user:secret@", 1)
			}
		},
	}
	edits["with tokens"] = func(w *fixture) {
		for i, s := range w.steps {
			target := w.seq[i].Subscriptions[0].Subscriber
			target.Identity, target.Audience = "ns/flow", s.name
			s.answer = func(_ int, r *http.Request) int {
				if r.Header.Get("Authorization") != "Bearer ns/flow-for-"+s.name {
					return http.StatusUnauthorized
				}
				return 0
			}
		}
	}
	edits["with a token for one, and a password"] = func(w *fixture) {
		edits["with a password"](w)
		w.seq[0].Subscriptions[0].Subscriber.Identity, w.seq[0].Subscriptions[0].Subscriber.Audience = "ns/flow", "a"
	}
	for name, edit := range edits {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			plain, pod := sentTo(t, edit, false), sentTo(t, edit, true)
			for i := range plain {
				if plain[i] != pod[i] {
					t.Errorf("plain  %s\nin pod %s", plain[i], pod[i])
				}
			}
		})
	}
}

// sentTo returns the requests that three steps received, with or without sidecars.
func sentTo(t *testing.T, edit func(*fixture), pods bool) (all []string) {
	w := newFixture(t, "a", "b", "c")
	edit(w)
	var want []string
	if pods {
		w.pod("p", nil, w.steps...)
		want = append(want, "p")
	}
	w.apply(want...)
	w.publish(ev("1"))
	w.settled()
	if pods && !strings.Contains(w.story(), "step b p colocated 200") {
		t.Error("it did not run in the pod")
	}
	for _, s := range w.steps {
		r := s.calls()[0]
		var lines []string
		for name, values := range r.Header {
			lines = append(lines, fmt.Sprint(name, values))
		}
		slices.Sort(lines)
		host := strings.Replace(r.Host, fmt.Sprint(s.port), "PORT", 1)
		all = append(all, fmt.Sprint(s.name, r.Method, r.RequestURI, host, r.ContentLength, lines))
	}
	return all
}

// A sidecar's routing slip holds each step's token and has a size limit. With long tokens, the chain must therefore be split.
func TestAChainWithLongTokensIsCut(t *testing.T) {
	t.Parallel()
	var names []string
	for i := range 12 {
		names = append(names, string(rune('a'+i)))
	}
	w := newFixture(t, names...)
	for _, c := range w.seq {
		c.Subscriptions[0].Subscriber.Identity, c.Subscriptions[0].Subscriber.Audience = "ns/flow", "long"
	}
	w.pod("p", nil, w.steps...)
	w.apply("p")
	for range 2 {
		w.publish(ev("1"))
		w.settled()
		story := w.story()
		if in := strings.Count(story, " p "); in < 10 || !strings.Contains(story, "step l") || strings.Count(story, "reply") != 1 {
			t.Errorf("it went %s", story)
		}
	}
	for _, s := range w.steps {
		if n := len(s.calls()); n != 2 {
			t.Errorf("step %s was called %d times", s.name, n)
		}
	}
}

// Even after failures, tokens must appear neither in logs nor in the calls reported to the observer.
func TestTokensAreInNoLog(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b", "c")
	var log testlog.Buffer
	logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	w.pods.logger = logger
	for _, c := range w.seq {
		c.Subscriptions[0].Subscriber.Identity, c.Subscriptions[0].Subscriber.Audience = "ns/flow", "secret"
	}
	p := w.pod("p", func(c *sidecar.Config) { c.Logger = logger }, w.steps...)
	w.apply("p")
	w.steps[1].answer = func(n int, _ *http.Request) int { return []int{0, 503, 401, 0, 0, 0}[min(n, 5)] }
	w.publish(ev("1"))
	w.settled()
	w.steps[2].Close()
	w.publish(ev("2"))
	w.settled()
	if err := p.Trust(nil); err != nil {
		t.Fatal(err)
	}
	w.publish(ev("3"))
	w.settled()
	secrets := []string{"-for-secret"}
	for shift := range 3 { // search for all three base64 alignments that the token can have in a routing slip
		text := base64.RawURLEncoding.EncodeToString([]byte("xx"[:shift] + "ns/flow-for-secret"))
		secrets = append(secrets, text[4:len(text)-4])
	}
	for _, secret := range secrets {
		if text := log.String() + w.story(); strings.Contains(text, secret) || text == "" {
			t.Errorf("found %q in:\n%s", secret, text)
		}
	}
	if !strings.Contains(log.String(), "refused a chain") {
		t.Errorf("nothing went wrong:\n%s", log.String())
	}
}

func TestWhoHasNoRoomForLargeEventsIsToldTheSetting(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	var log, inPod testlog.Buffer
	w.pods.logger = slog.New(slog.NewTextHandler(&log, nil))
	w.pod("p", func(c *sidecar.Config) {
		c.Inline, c.Memory, c.Logger = 1<<10, 80<<10, slog.New(slog.NewTextHandler(&inPod, nil))
	}, w.steps...)
	w.apply("p")
	for i, size := range []int{100 << 10, 100 << 10, 5 << 10} {
		e := ev(fmt.Sprint(i))
		e.Data = make([]byte, size)
		w.publish(e)
		w.settled()
	}
	if n := strings.Count(log.String(), "--claims=FOLDER"); n != 1 || !strings.Contains(log.String(), "bytes=102400 most=10240") {
		t.Errorf("the dispatcher said %d times what to do, want once:\n%s", n, log.String())
	}
	if inPod.String() != "" {
		t.Errorf("the sidecar had room for the last event, and said:\n%s", inPod.String())
	}
}

func TestAttemptsAndDeadLettersAreTheSameInAllModes(t *testing.T) {
	t.Parallel()
	for _, status := range []int{400, 503, 302} {
		for k := range 3 {
			t.Run(fmt.Sprintf("%d at step %d", status, k), func(t *testing.T) {
				t.Parallel()
				transcript := func(mode channel.ShortCircuit, pods bool) string {
					w := newFixture(t, "a", "b", "c")
					dls := newStep(t, "dls")
					w.steps[k].answer = func(int, *http.Request) int { return status }
					for i, c := range w.seq {
						c.ShortCircuit = mode
						c.Subscriptions[0].Policy.Retry = 1 + i
						c.Subscriptions[0].Policy.Delay = time.Millisecond
						c.Subscriptions[0].DeadLetter = &channel.Destination{Target: egress.Target{URL: dls.URL}}
					}
					var want []string
					if pods {
						w.pod("p", nil, w.steps...)
						want = append(want, "p")
					}
					w.apply(want...)
					w.publish(ev("1"))
					w.settled()
					out := ""
					for _, s := range append(w.steps, dls) {
						for _, r := range s.calls() {
							dest := strings.Replace(r.Header.Get("ce-knativeerrordest"), fmt.Sprint(w.steps[k].port), "PORT", 1)
							out += fmt.Sprintln(s.name, r.Header.Get("ce-type"), r.Header.Get("ce-id"), dest,
								r.Header.Get("ce-knativeerrorcode"), r.Header.Get("ce-knativeerrordata"))
						}
					}
					return out
				}
				never := transcript(channel.Never, false)
				if !strings.Contains(never, "dls") {
					t.Fatalf("no dead letter:\n%s", never)
				}
				for _, mode := range []channel.ShortCircuit{channel.Always, channel.Colocated} {
					if got := transcript(mode, true); got != never {
						t.Errorf("Never:\n%s\nmode %d:\n%s", never, mode, got)
					}
				}
			})
		}
	}
}

func TestADeadLetterOfAReplyIsWhatEnteredTheLastStep(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	outside, dls := newStep(t, "outside"), newStep(t, "dls")
	outside.answer = func(int, *http.Request) int { return 400 }
	last := w.seq[1].Subscriptions[0]
	last.Reply = &channel.Destination{Target: egress.Target{URL: outside.URL}}
	last.DeadLetter = &channel.Destination{Target: egress.Target{URL: dls.URL}}
	w.pod("p", nil, w.steps...)
	w.apply("p")
	w.publish(ev("1"))
	w.settled()
	wantStory(t, w, "step a p stored 200; step b p colocated 200; reply b plain colocated 400; dead-letter b plain colocated 200: dead-lettered")
	if got := dls.calls()[0].Header.Get("ce-type"); got != "t>a" {
		t.Errorf("the dead letter has type %s", got)
	}
}

func TestABusyPodsChainGoesOnInAnotherPod(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	// Each pod has its own step b. In pod p, step b has no free slot.
	other := newStep(t, "b")
	enough := make(chan struct{})
	w.steps[1].answer = func(int, *http.Request) int { <-enough; return 0 }
	defer close(enough)
	w.pod("p", func(c *sidecar.Config) { c.MaxInFlight = 1; c.MaxWait = time.Millisecond }, w.steps...)
	w.pod("q", nil, other)
	w.apply("p", "q")
	w.publish(ev("1")) // this event occupies the slot
	await.For(w.t, "step b runs", func() bool { return len(w.steps[1].calls()) == 1 })
	w.publish(ev("2"))
	await.For(w.t, "the other pod has run it", func() bool { return len(other.calls()) == 1 })
	if r := other.calls()[0]; r.Header.Get("ce-id") != "2" || r.Header.Get("ce-type") != "t>a" {
		t.Errorf("the other pod got %v", r.Header)
	}
	await.For(w.t, "it is settled", func() bool { return len(w.lines()) > 0 })
	if n := len(w.steps[0].calls()); n != 2 {
		t.Errorf("the step before was called %d times, want once for each event", n)
	}
}

// When step b is busy, its event must move to another pod with step b, even though that pod lacks step a.
func TestAnEventIsGivenBackForAPodThatHasNoneOfTheStepsBefore(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	other := newStep(t, "b")
	held := make(chan struct{})
	release := sync.OnceFunc(func() { close(held) })
	defer release()
	w.steps[1].answer = func(_ int, r *http.Request) int {
		if r.Header.Get("ce-id") == "1" {
			time.Sleep(300 * time.Millisecond)
		} else {
			<-held
		}
		return 0
	}
	w.pod("p", func(c *sidecar.Config) { c.MaxInFlight = 1 }, w.steps...)
	w.pod("q", nil, other)
	w.apply("p", "q")
	w.publish(ev("1")) // lets the balancer learn how long step b takes
	w.settled()
	w.publish(ev("2"))
	await.For(w.t, "step b is busy", func() bool { return len(w.steps[1].calls()) == 2 })
	w.publish(ev("3"))
	await.For(w.t, "the other pod has an event", func() bool { return len(other.calls()) > 0 })
	release()
	w.settled()
	if calls := other.calls(); len(calls) != 1 || calls[0].Header.Get("ce-id") != "3" {
		t.Errorf("the other pod got %d events, want the one that would have waited", len(calls))
	}
}

// When a busy pod hands an event back and all other pods are busy too, the event must queue in another pod. Writing it to the log
// instead would be unfair: it would fall behind all logged events, or overtake the events queued in pods.
func TestAChainThatABusyPodGaveBackWaitsInAnotherBusyPod(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	a, b := newStep(t, "a"), newStep(t, "b")
	never, soon := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(soon) })
	defer release()
	w.steps[1].answer = func(int, *http.Request) int { <-never; return 0 }
	defer close(never)
	b.answer = func(int, *http.Request) int { <-soon; return 0 }
	w.pod("p", func(c *sidecar.Config) { c.MaxInFlight = 1; c.MaxWait = time.Millisecond }, w.steps...)
	q := w.pod("q", func(c *sidecar.Config) { c.MaxInFlight = 1 }, a, b)
	// Our chains all start in pod p, and another dispatcher's chains start in q.
	w.m.Pods[0].Weight = 1000
	if err := w.pods.SetPolicy(balance.Weighted); err != nil {
		t.Fatal(err)
	}
	w.apply("p", "q")
	others := newFixture(t, "a", "b")
	others.m = Map{Services: w.m.Services, Pods: w.m.Pods[1:]}
	for i, c := range others.seq {
		c.Subscriptions[0].Subscriber = w.seq[i].Subscriptions[0].Subscriber
	}
	others.apply("q")
	others.publish(ev("other"))
	w.publish(ev("1"))
	await.For(w.t, "both pods are full", func() bool { return len(w.steps[1].calls()) == 1 && len(b.calls()) == 1 })
	w.publish(ev("2"))
	await.For(w.t, "it waits in the other pod", func() bool { return loadOf(t, greeted(t, q), b).Queue == 1 })
	release()
	await.For(w.t, "it has run there", func() bool { return len(w.lines()) == 1 })
	if got := w.story(); !strings.Contains(got, "step b q short-circuited 200 after overload: completed") || strings.Contains(got, "spill") {
		t.Errorf("what happened: %s", got)
	}
}

func (w *fixture) lines() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.ends)
}

func TestAPodThatIsFullAtTheDoorCostsNoAttempt(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	a, b := newStep(t, "a"), newStep(t, "b")
	full := func(c *sidecar.Config) { c.MaxInFlight = 1; c.MaxChains = 1 }
	enough := make(chan struct{})
	w.steps[0].answer = func(int, *http.Request) int { <-enough; return 0 }
	w.pod("p", full, w.steps...)
	w.pod("q", nil, a, b)
	for _, c := range w.seq {
		c.Subscriptions[0].Policy.Retry = 0 // a single failed attempt would drop the event
	}
	w.apply("p", "q")
	const n = 20
	for i := range n {
		w.publish(ev(fmt.Sprint(i)))
	}
	await.For(w.t, "all but one have passed", func() bool { return len(b.calls()) >= n-1 })
	close(enough)
	w.settled()
	if got := len(b.calls()) + len(w.steps[1].calls()); got != n {
		t.Errorf("the last step was called %d times, want %d", got, n)
	}
}

func TestASidecarThatDiesInMidChainLosesNothing(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b", "c")
	var died atomic.Bool
	var p *localPod
	w.steps[1].answer = func(_ int, r *http.Request) int {
		if died.CompareAndSwap(false, true) {
			gone, cancel := context.WithCancel(context.Background())
			cancel()
			go p.stop(gone)
			<-r.Context().Done() // block until the connection is cut
		}
		return 0
	}
	p = w.pod("p", nil, w.steps...)
	w.apply("p")
	w.publish(ev("1"))
	w.settled()
	if n := len(w.steps[2].calls()); n < 1 || n > 2 {
		t.Errorf("the last step was called %d times", n)
	}
	await.For(w.t, "the pod is not used", func() bool { return len(w.usable()) == 0 })
	w.publish(ev("2"))
	w.settled()
	w.story()
}

// impostor is a fake sidecar.
type impostor struct {
	shake  atomic.Pointer[wire.Handshake]
	answer http.HandlerFunc
}

func (i *impostor) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	if r.URL.Path == wire.HandshakePath {
		if h := i.shake.Load(); h != nil {
			json.NewEncoder(rw).Encode(h)
			return
		}
		http.Error(rw, "no", http.StatusForbidden)
		return
	}
	i.answer(rw, r)
}

// impostor adds a pod "p" whose sidecar is faked by the given handler.
func (w *fixture) impostor(answer http.HandlerFunc) *impostor {
	i := &impostor{answer: answer}
	server := httptest.NewServer(i)
	w.t.Cleanup(server.Close)
	h := &wire.Handshake{Pod: "p", MinVersion: 1, Version: 1, Inline: 1 << 20}
	ports := map[string]uint16{}
	for _, s := range w.steps {
		h.Ports = append(h.Ports, s.port)
		ports["ns/"+s.name] = s.port
	}
	i.shake.Store(h)
	w.m.Pods = []Pod{{ID: "p", Namespace: "ns", Sidecar: server.URL, Ports: ports}}
	return i
}

// The dispatcher must understand the outcome headers of the earliest sidecar versions. Each step is allowed one attempt.
func TestWhatSidecarsOfBeforeSayIsUnderstood(t *testing.T) {
	t.Parallel()
	text := func(s string) string { return ";error=" + base64.RawURLEncoding.EncodeToString([]byte(s)) }
	for name, tt := range map[string]struct{ outcome, want string }{
		"an answer that nobody wants": {
			"1;spilled;event;step=1;reason=status;status=200;took=0+95" + text("unusable reply: no id") + ";ran=0+310",
			"step a p stored 200; step b p colocated 200: completed",
		},
		"a step that is away": {
			"1;spilled;event;step=1;reason=unreachable;took=0+95" +
				text("post to http://127.0.0.1:9102/: cannot connect: dial tcp 127.0.0.1:9102: connect: connection refused") + ";ran=0+310",
			"step a p stored 200; spill b plain colocated 202 after away; step b plain stored 200: spilled completed",
		},
		"a step that is away, at the head": {
			"1;spilled;step=0;reason=unreachable;took=0+95" +
				text("post to http://127.0.0.1:9101/: cannot connect: dial tcp 127.0.0.1:9101: connect: connection refused"),
			"step a plain stored 200; reply a plain stored 202; step b plain stored 200: replied completed",
		},
		"a step that has ended": {
			"1;spilled;step=0;reason=unreachable;took=0+95" +
				text("post to http://127.0.0.1:9101/: kept connection was closed, then: cannot connect: dial tcp 127.0.0.1:9101: connect: connection refused"),
			"step a plain stored 200; reply a plain stored 202; step b plain stored 200: replied completed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, "a", "b")
			w.impostor(func(rw http.ResponseWriter, r *http.Request) {
				rw.Header().Set(wire.OutcomeHeader, tt.outcome)
				if strings.Contains(tt.outcome, ";event") {
					for _, name := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source", "Ce-Type"} {
						rw.Header().Set(name, r.Header.Get(name))
					}
				}
			})
			w.apply("p")
			w.publish(ev("1"))
			w.settled()
			wantStoryInAnyOrder(t, w, tt.want)
		})
	}
}

func TestAnAnswerThatIsNoSidecarsIsNeverTakenForCompleted(t *testing.T) {
	t.Parallel()
	answers := map[string]http.HandlerFunc{
		"a proxy's 200": func(rw http.ResponseWriter, _ *http.Request) { rw.WriteHeader(200) },
		"an event": func(rw http.ResponseWriter, _ *http.Request) {
			rw.Header().Set("ce-specversion", "1.0")
			rw.Header().Set("ce-id", "x")
			rw.Header().Set("ce-source", "x")
			rw.Header().Set("ce-type", "x")
		},
		"503 of a mesh":   func(rw http.ResponseWriter, _ *http.Request) { rw.WriteHeader(503) },
		"another version": func(rw http.ResponseWriter, _ *http.Request) { rw.Header().Set(wire.OutcomeHeader, "9;completed") },
		"too few steps":   func(rw http.ResponseWriter, _ *http.Request) { rw.Header().Set(wire.OutcomeHeader, "1;completed") },
		"no event after it": func(rw http.ResponseWriter, _ *http.Request) {
			rw.Header().Set(wire.OutcomeHeader, "1;completed;event;ran=0+1,0+1")
		},
		"cut": func(rw http.ResponseWriter, _ *http.Request) {
			rw.Header().Set(wire.OutcomeHeader, "1;completed;ran=0+1,0+1")
			rw.Header().Set("Content-Length", "10")
			rw.Write([]byte("half"))
		},
		"hangs up": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	}
	for name, answer := range answers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, "a", "b")
			i := w.impostor(answer)
			w.apply("p")
			i.shake.Store(nil)
			w.publish(ev("1"))
			w.settled()
			if n := len(w.steps[1].calls()); n != 1 {
				t.Errorf("the last step was called %d times, want once", n)
			}
			if len(w.usable()) != 0 {
				t.Error("the pod is still used")
			}
		})
	}
}

func TestAPodThatCannotBeUsedIsPassedBy(t *testing.T) {
	t.Parallel()
	edits := map[string]func(w *fixture){
		"another pod's sidecar": func(w *fixture) { w.m.Pods[0].UID = "other" },
		"another namespace":     func(w *fixture) { w.m.Pods[0].Namespace = "other" },
		"a port not allowed":    func(w *fixture) { w.m.Pods[0].Ports["ns/a"]++ },
		"nobody there":          func(w *fixture) { w.m.Pods[0].Sidecar = "http://127.0.0.1:1" },
	}
	for name, edit := range edits {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, "a", "b")
			w.pod("p", nil, w.steps...)
			edit(w)
			w.apply()
			w.publish(ev("1"))
			w.settled()
			wantStoryInAnyOrder(t, w, "step a plain stored 200; reply a plain stored 202; step b plain stored 200: replied completed")
		})
	}
}

func TestAnUntrustedDispatchersChainIsDeliveredPlainly(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	p := w.pod("p", nil, w.steps...)
	other, _, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Trust([]ed25519.PublicKey{other}); err != nil {
		t.Fatal(err)
	}
	w.apply("p")
	w.publish(ev("1"))
	w.settled()
	wantStoryInAnyOrder(t, w, "step a plain stored 200; reply a plain stored 202; step b plain stored 200: replied completed")
}

// After the key is changed, cached slips signed with the old key are no longer sent.
func TestTheKeyIsChangedWhileItRuns(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	p := w.pod("p", nil, w.steps...)
	w.apply("p")
	w.publish(ev("1"))
	w.settled()
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Trust([]ed25519.PublicKey{public}); err != nil {
		t.Fatal(err)
	}
	if err := w.pods.SetKey(private); err != nil {
		t.Fatal(err)
	}
	w.publish(ev("2"))
	w.settled()
	wantStory(t, w, "step a p stored 200; step b p colocated 200; step a p stored 200; step b p colocated 200: completed completed")
	if w.pods.SetKey(private[:8]) == nil {
		t.Error("half a key is taken")
	}
}

func TestStepsOfTwoPodsMakeTwoRuns(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b", "c", "d", "e")
	w.pod("p", nil, w.steps[0], w.steps[1])
	w.pod("q", nil, w.steps[3], w.steps[4])
	for _, c := range w.seq {
		c.ShortCircuit = channel.Always
	}
	w.apply("p", "q")
	w.publish(ev("1"))
	w.settled()
	wantStory(t, w, "step a p stored 200; step b p colocated 200; step c plain short-circuited 200; "+
		"step d q short-circuited 200; step e q colocated 200: completed")
}

func TestThePodThatHoldsMostStepsIsPreferred(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b", "c")
	a, b := newStep(t, "a"), newStep(t, "b")
	w.pod("short", nil, a, b)
	w.pod("whole", nil, w.steps...)
	w.apply("short", "whole")
	for i := range 10 {
		w.publish(ev(fmt.Sprint(i)))
	}
	w.settled()
	if n := len(a.calls()); n != 0 {
		t.Errorf("%d chains began in the pod that holds fewer steps", n)
	}
	if n := len(w.steps[2].calls()); n != 10 {
		t.Errorf("the last step was called %d times", n)
	}
}

func TestPoliciesAreSwitchedWhileRunning(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	a, b := newStep(t, "a"), newStep(t, "b")
	w.pod("p", nil, w.steps...)
	w.pod("q", nil, a, b)
	w.apply("p", "q")
	if err := w.pods.SetPolicy(balance.RoundRobin); err != nil {
		t.Fatal(err)
	}
	for i := range 10 {
		w.publish(ev(fmt.Sprint(i)))
		w.settled()
	}
	if x, y := len(w.steps[0].calls()), len(a.calls()); x != 5 || y != 5 {
		t.Errorf("round robin made %d and %d", x, y)
	}
	if err := w.pods.SetPolicy(balance.Maglev); err != nil {
		t.Fatal(err)
	}
	before := len(a.calls())
	for i := range 10 {
		e := ev(fmt.Sprint(i))
		e.Attributes[0].Name, e.Attributes[0].Value = "partitionkey", "one"
		w.publish(e)
		w.settled()
	}
	if n := len(a.calls()) - before; n != 0 && n != 10 {
		t.Errorf("of the 10 events of a key, %d went to one pod", n)
	}
	if err := w.pods.SetPolicy(9); err == nil {
		t.Error("an unknown policy was taken")
	}
}

func TestAMapIsReplacedUnderLoad(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	w.pod("p", nil, w.steps...)
	w.apply("p")
	with, without := w.m, Map{Services: w.m.Services}
	const n = 200
	for i := range n {
		w.publish(ev(fmt.Sprint(i)))
		m := &with
		if i%3 == 0 {
			m = &without
		}
		if err := w.pods.SetMap(m); err != nil {
			t.Fatal(err)
		}
	}
	w.settled()
	if got := len(w.steps[1].calls()); got != n {
		t.Errorf("the last step was called %d times, want %d", got, n)
	}
}

func TestAHopHasItsPodsName(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	w.pod("uid", nil, w.steps...)
	w.m.Pods[0].Name = "name"
	w.apply("uid")
	w.publish(ev("1"))
	w.settled()
	wantStory(t, w, "step a name stored 200; step b name colocated 200: completed")
}
