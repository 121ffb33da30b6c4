package engine_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// arrivalTimeout limits the wait for a request that must arrive.
const arrivalTimeout = time.Minute

// wire is a dispatcher whose steps are reached over HTTP.
type wire struct {
	*PayloadWorld
	arrived chan arrival
}

// arrival is a request that a step has received, possibly with a truncated body.
type arrival struct {
	header http.Header
	length int64
	data   []byte
	err    error
}

func newWire(t *testing.T, edit ...func(*channel.ClaimsConfig)) *wire {
	t.Helper()
	return newKeepingWire(t, 0, edit...)
}

func newKeepingWire(t *testing.T, keep int, edit ...func(*channel.ClaimsConfig)) *wire {
	t.Helper()
	w := &wire{PayloadWorld: &PayloadWorld{MemoryPayloads: NewCachedMemoryPayloads(t, keep, edit...)}, arrived: make(chan arrival, 100)}
	sender := egress.New(egress.Config{Payloads: w.Claims})
	w.World = NewWorld(t, func(c *channel.Config) {
		c.Claims, c.Sender = w.Claims, sender
		c.Tuning.CheckpointAfter = time.Hour // the test runs in real time, so keep a slow machine from storing events between steps
	})
	t.Cleanup(func() { w.Stop(); sender.Close() })
	return w
}

// server starts a step, and returns its URL.
func (w *wire) server(h http.HandlerFunc) string {
	s := httptest.NewServer(h)
	w.World.T.Cleanup(s.Close)
	return s.URL
}

// taking returns a handler that reads and records the whole request, and then calls answer.
func (w *wire) taking(answer http.HandlerFunc) http.HandlerFunc {
	return func(rw http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		w.arrived <- arrival{r.Header, r.ContentLength, b, err}
		if err == nil {
			answer(rw, r.WithContext(context.WithValue(r.Context(), bodyKey{}, b)))
		}
	}
}

type bodyKey struct{}

func accepted(rw http.ResponseWriter, _ *http.Request) { rw.WriteHeader(http.StatusAccepted) }

// echo answers with the received event, unchanged.
func echo(rw http.ResponseWriter, r *http.Request) {
	for name, values := range r.Header {
		if strings.HasPrefix(name, "Ce-") || name == "Content-Type" {
			rw.Header()[name] = values
		}
	}
	b, _ := r.Context().Value(bodyKey{}).([]byte)
	_, _ = rw.Write(b)
}

func (w *wire) next(what string) arrival {
	w.World.T.Helper()
	select {
	case a := <-w.arrived:
		return a
	case <-time.After(arrivalTimeout):
		w.World.T.Fatalf("waited in vain for %s", what)
		return arrival{}
	}
}

func (w *wire) settled(n int) {
	w.World.T.Helper()
	await.For(w.World.T, "settled records", func() error {
		if got := len(w.Endings()); got < n {
			return fmt.Errorf("there are %d, want %d", got, n)
		}
		return nil
	})
}

// httpFlow returns a Sequence with one step for each URL.
func httpFlow(edit func(i int, s *channel.Subscription), urls ...string) []*channel.Channel {
	return Sequence(len(urls), channel.Always, func(i int, s *channel.Subscription) {
		s.Subscriber.URL = urls[i]
		s.Policy = egress.Policy{Retry: 100, Delay: 10 * time.Millisecond, Backoff: egress.Linear}
		if edit != nil {
			edit(i, s)
		}
	})
}

// storing turns off the short circuit, so that each answer is stored.
func storing(table []*channel.Channel) []*channel.Channel {
	for _, c := range table {
		c.ShortCircuit = channel.Never
	}
	return table
}

func TestPayload_IsDeliveredAsAnyOtherDataIs(t *testing.T) {
	t.Parallel()
	data := RandomBytes(1, 1<<20+3)
	for name, how := range map[string]struct {
		format egress.Format
		keep   int
	}{
		"binary": {egress.Binary, 0}, "structured": {egress.Structured, 0},
		"binary, from memory": {egress.Binary, 4 << 20}, "structured, from memory": {egress.Structured, 4 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, format := newKeepingWire(t, how.keep), how.format
			w.Apply(httpFlow(func(_ int, s *channel.Subscription) { s.Policy.Format = format }, w.server(w.taking(accepted)))...)
			w.Publish("c0", w.Large("1", data))
			a := w.next("the delivery")
			if a.err != nil || a.length != int64(len(a.data)) {
				t.Fatalf("Content-Length %d, %d bytes, %v", a.length, len(a.data), a.err)
			}
			for field := range a.header {
				if strings.HasPrefix(field, "Sidestep-") {
					t.Errorf("the step sees the header %s", field)
				}
			}
			got := a.data
			if format == egress.Structured {
				e, err := event.FromHTTP(func(yield func(string, string) bool) { yield("content-type", a.header.Get("Content-Type")) }, a.data)
				if err != nil {
					t.Fatal(err)
				}
				got = e.Data
			}
			if !bytes.Equal(got, data) {
				t.Errorf("of %d bytes %d arrived, or others", len(data), len(got))
			}
			if opened := w.Blobs.Calls(faultstore.Open) > 0; opened == (how.keep > 0) {
				t.Errorf("it was read from the store: %v", opened)
			}
		})
	}
}

// If a stored payload is corrupted, the request that carries it must be aborted before the step has received the whole body.
func TestPayload_CorruptedPayloadIsNeverACompleteRequest(t *testing.T) {
	t.Parallel()
	data := RandomBytes(1, 3<<20)
	for name, at := range map[string]int{"first byte": 0, "in the middle": len(data) / 2, "last byte": len(data) - 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWire(t)
			sink := make(chan http.Header, 1)
			dead := w.server(func(rw http.ResponseWriter, r *http.Request) {
				sink <- r.Header
				rw.WriteHeader(http.StatusAccepted)
			})
			w.Apply(httpFlow(func(_ int, s *channel.Subscription) {
				s.Policy.Retry = 2
				s.DeadLetter = &channel.Destination{Target: egress.Target{URL: dead}}
			}, w.server(w.taking(accepted)))...)
			e := w.Large("1", data)
			if err := w.Blobs.Overwrite(t.Context(), w.Objects()[0], func(b []byte) []byte { b[at] ^= 1; return b }); err != nil {
				t.Fatal(err)
			}
			w.Publish("c0", e)
			for range 3 {
				if a := w.next("an attempt"); a.err == nil || len(a.data) == len(data) {
					t.Errorf("a complete request came, of %d bytes: %v", len(a.data), a.err)
				}
			}
			select {
			case h := <-sink:
				if h.Get("Ce-Id") != "1" || h.Get("Ce-Knativeerrorcode") != "500" || h.Get("Ce-Knativeerrordata") == "" {
					t.Errorf("the dead letter's header is %v", h)
				}
			case <-time.After(arrivalTimeout):
				t.Fatal("there is no dead letter")
			}
		})
	}
}

func TestPayload_AnswerGoesToTheStoreAndAnUnchangedOneDoesNot(t *testing.T) {
	t.Parallel()
	data, other := RandomBytes(1, 2<<20+1), RandomBytes(2, 3<<20)
	// run sends data through two steps. It checks the data that the second step receives, and the number of payload store writes.
	run := func(t *testing.T, answer http.HandlerFunc, want []byte, puts int) {
		t.Parallel()
		w := newWire(t)
		first := w.server(w.taking(answer))
		w.Apply(storing(httpFlow(nil, first, w.server(w.taking(accepted))))...)
		w.Publish("c0", w.Large("1", data))
		if a := w.next("the first step"); !bytes.Equal(a.data, data) {
			t.Errorf("the first step got %d bytes, %v", len(a.data), a.err)
		}
		if a := w.next("the second step"); !bytes.Equal(a.data, want) {
			t.Errorf("the second step got %d bytes, want %d, %v", len(a.data), len(want), a.err)
		}
		w.settled(2)
		if n := w.Blobs.Calls(faultstore.Put); n != puts {
			t.Errorf("%d objects were put, want %d", n, puts)
		}
	}
	with := func(body []byte, chunked bool) http.HandlerFunc {
		return func(rw http.ResponseWriter, r *http.Request) {
			r = r.WithContext(context.WithValue(r.Context(), bodyKey{}, body))
			if chunked {
				rw.WriteHeader(http.StatusOK)
			}
			echo(rw, r)
		}
	}
	t.Run("unchanged", func(t *testing.T) { run(t, echo, data, 1) })
	t.Run("another", func(t *testing.T) { run(t, with(other, false), other, 2) })
	t.Run("the same but for its last byte", func(t *testing.T) {
		changed := bytes.Clone(data)
		changed[len(changed)-1] ^= 1
		run(t, with(changed, false), changed, 2)
	})
	t.Run("small", func(t *testing.T) { run(t, with([]byte("thumbnail"), false), []byte("thumbnail"), 1) })
	t.Run("structured", func(t *testing.T) {
		run(t, func(rw http.ResponseWriter, _ *http.Request) {
			rw.Header().Set("Content-Type", "application/cloudevents+json")
			fmt.Fprintf(rw, `{"specversion":"1.0","id":"2","source":"s","type":"t","data":%q}`, strings.Repeat("x", 100<<10))
		}, []byte(`"`+strings.Repeat("x", 100<<10)+`"`), 2)
	})
}

// A truncated answer counts as a failure, and no part of it stays in the store.
func TestPayload_AnswerThatIsCutShortIsAFailure(t *testing.T) {
	t.Parallel()
	w := newWire(t)
	other := RandomBytes(2, 1<<20)
	var calls atomic.Int32
	first := w.server(w.taking(func(rw http.ResponseWriter, r *http.Request) {
		if calls.Add(1) < 4 {
			rw.Header().Set("Content-Length", fmt.Sprint(len(other)+1))
			echo(rw, r.WithContext(context.WithValue(r.Context(), bodyKey{}, other)))
			panic(http.ErrAbortHandler)
		}
		echo(rw, r.WithContext(context.WithValue(r.Context(), bodyKey{}, other)))
	}))
	got := make(chan arrival, 10)
	last := w.server(func(rw http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		got <- arrival{data: b, err: err}
		rw.WriteHeader(http.StatusAccepted)
	})
	w.Apply(storing(httpFlow(nil, first, last))...)
	w.Publish("c0", NewEvent("1"))
	select {
	case a := <-got:
		if !bytes.Equal(a.data, other) {
			t.Errorf("the second step got %d bytes, %v", len(a.data), a.err)
		}
	case <-time.After(arrivalTimeout):
		t.Fatal("the second step got nothing")
	}
	w.settled(2)
	w.WantObjects(1, "after three answers that were cut")
}

// A step may respond or close the connection before it has read the whole request. That must count as the step's result, not as a
// failure to read the payload.
func TestPayload_AStatusCountsEvenIfTheStepHasNotReadEverything(t *testing.T) {
	t.Parallel()
	data := RandomBytes(1, 8<<20)
	for _, code := range []int{http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusAccepted} {
		t.Run(fmt.Sprint(code), func(t *testing.T) {
			t.Parallel()
			w := newWire(t)
			sink := make(chan string, 100)
			dead := w.server(func(rw http.ResponseWriter, r *http.Request) {
				n, err := io.Copy(io.Discard, r.Body)
				sink <- fmt.Sprint(r.Header.Get("Ce-Knativeerrorcode"), " ", n, " ", err)
				rw.WriteHeader(http.StatusAccepted)
			})
			var calls atomic.Int32
			step := w.server(func(rw http.ResponseWriter, r *http.Request) {
				calls.Add(1)
				_, _ = io.CopyN(io.Discard, r.Body, 1<<20)
				rw.WriteHeader(code)
				_ = http.NewResponseController(rw).Flush()
			})
			w.Apply(httpFlow(func(_ int, s *channel.Subscription) {
				s.DeadLetter = &channel.Destination{Target: egress.Target{URL: dead}}
			}, step)...)
			const n = 4
			for i := range n {
				w.Publish("c0", w.Large(fmt.Sprint(i), data))
			}
			w.settled(n)
			// Every dead letter must have the step's real status and all the data, even if the call was retried.
			want := fmt.Sprint(code, " ", len(data), " <nil>")
			for len(sink) > 0 {
				if got := <-sink; got != want {
					t.Errorf("a dead letter with code, bytes and error %q, want %q", got, want)
				}
			}
			t.Logf("%d events, %d calls", n, calls.Load())
		})
	}
}

func TestPayload_StepThatCutsTheConnectionGetsTheWholePayloadAgain(t *testing.T) {
	t.Parallel()
	w := newWire(t)
	data := RandomBytes(1, 4<<20)
	var calls atomic.Int32
	whole := w.taking(accepted)
	step := w.server(func(rw http.ResponseWriter, r *http.Request) {
		if calls.Add(1) < 4 {
			_, _ = io.CopyN(io.Discard, r.Body, 1<<20)
			panic(http.ErrAbortHandler)
		}
		whole(rw, r)
	})
	w.Apply(httpFlow(nil, step)...)
	w.Publish("c0", w.Large("1", data))
	if a := w.next("the delivery"); !bytes.Equal(a.data, data) || a.err != nil {
		t.Errorf("%d bytes came, %v", len(a.data), a.err)
	}
	w.settled(1)
}

// The store is down when the step answers. The step is called again until the store is back, and nothing is lost.
func TestPayload_AnswerThatCannotBeStoredWaitsForTheStore(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{claimcheck.ErrUnavailable, claimcheck.ErrFull} {
		t.Run(cause.Error(), func(t *testing.T) {
			t.Parallel()
			w := newWire(t)
			other := RandomBytes(2, 1<<20)
			var calls atomic.Int32
			first := w.server(func(rw http.ResponseWriter, r *http.Request) {
				if calls.Add(1) == 3 {
					w.Blobs.SetPlan(nil)
				}
				echo(rw, r.WithContext(context.WithValue(r.Context(), bodyKey{}, other)))
			})
			dead := w.server(func(rw http.ResponseWriter, _ *http.Request) {
				t.Error("a dead letter: the store is nobody's fault")
				rw.WriteHeader(http.StatusAccepted)
			})
			w.Apply(httpFlow(func(_ int, s *channel.Subscription) {
				s.Policy.Retry = 0
				s.DeadLetter = &channel.Destination{Target: egress.Target{URL: dead}}
			}, first, w.server(w.taking(accepted)))...)
			w.Blobs.Down(cause)
			w.Publish("c0", NewEvent("1"))
			if a := w.next("the second step"); !bytes.Equal(a.data, other) || a.err != nil {
				t.Errorf("the second step got %d bytes, %v", len(a.data), a.err)
			}
			w.settled(1)
		})
	}
}

func TestPayload_AnAnswerThatCannotBeStoredMakesADeadLetterIfItsStepMustNotRunTwice(t *testing.T) {
	t.Parallel()
	w := newWire(t)
	var calls atomic.Int32
	first := w.server(func(rw http.ResponseWriter, r *http.Request) {
		if calls.Add(1) == 1 {
			w.Blobs.Down(claimcheck.ErrFull)
		}
		echo(rw, r.WithContext(context.WithValue(r.Context(), bodyKey{}, RandomBytes(2, 1<<20))))
	})
	dead := w.server(w.taking(accepted))
	w.Apply(httpFlow(func(_ int, s *channel.Subscription) {
		s.Policy.Retry, s.Unrepeatable = 0, true
		s.DeadLetter = &channel.Destination{Target: egress.Target{URL: dead}}
	}, first, w.server(w.taking(accepted)))...)
	w.Publish("c0", NewEvent("1"))
	if a := w.next("the dead letter"); len(a.data) >= 1<<20 || calls.Load() != 1 {
		t.Errorf("%d bytes came, after %d calls of the step", len(a.data), calls.Load())
	}
	w.settled(1)
}

// A reference in a step's answer is passed on unchanged, and nobody connects to its address.
func TestPayload_DatarefOfAStepIsNeverFetched(t *testing.T) {
	t.Parallel()
	w := newWire(t)
	trap, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var touched atomic.Bool
	var watch sync.WaitGroup
	watch.Go(func() {
		for {
			c, err := trap.Accept()
			if err != nil {
				return
			}
			touched.Store(true)
			c.Close()
		}
	})
	refs := []string{
		"http://" + trap.Addr().String() + "/claims/x", "file:///etc/passwd",
		"file:///proc/self/environ", LinkBase + claimcheck.LinkPath + "AAAA", LinkBase + claimcheck.LinkPath + "../../etc/passwd",
	}
	var i atomic.Int32
	first := w.server(func(rw http.ResponseWriter, r *http.Request) {
		for name, values := range r.Header {
			if strings.HasPrefix(name, "Ce-") {
				rw.Header()[name] = values
			}
		}
		rw.Header().Set("Ce-Dataref", refs[int(i.Add(1)-1)%len(refs)])
		rw.Header().Set("Sidestep-Claim", "size=5;sha256=00")
		rw.WriteHeader(http.StatusOK)
	})
	w.Apply(httpFlow(func(_ int, s *channel.Subscription) { s.Subscriber.Reference = true }, first, w.server(w.taking(accepted)))...)
	for n := range refs {
		w.Publish("c0", NewEvent(fmt.Sprint(n)))
	}
	seen := map[string]bool{}
	for range refs {
		a := w.next("the second step")
		seen[a.header.Get("Ce-Dataref")] = true
		if len(a.data) > 0 || a.header.Get("Sidestep-Claim") != "" {
			t.Errorf("the step got %d bytes and the header Sidestep-Claim %q", len(a.data), a.header.Get("Sidestep-Claim"))
		}
	}
	for _, ref := range refs {
		if !seen[ref] {
			t.Errorf("the dataref %s did not arrive as it was", ref)
		}
	}
	w.settled(len(refs))
	trap.Close()
	watch.Wait()
	if touched.Load() {
		t.Error("somebody connected to where a dataref led")
	}
}

func TestPayload_ByReferenceTheLinkYieldsThePayload(t *testing.T) {
	t.Parallel()
	var w *wire
	links := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) { w.Checkroom.Handler().ServeHTTP(rw, r) }))
	t.Cleanup(links.Close)
	w = newWire(t, func(c *channel.ClaimsConfig) { c.LinkBase = links.URL })
	data := RandomBytes(1, 2<<20+5)
	w.Apply(httpFlow(func(i int, s *channel.Subscription) { s.Subscriber.Reference = i == 0 }, w.server(w.taking(echo)), w.server(w.taking(accepted)))...)
	w.Publish("c0", w.Large("1", data))
	a := w.next("the reference")
	sum := sha256.Sum256(data)
	if want := fmt.Sprintf("size=%d;sha256=%x", len(data), sum); len(a.data) != 0 || a.header.Get("Sidestep-Claim") != want {
		t.Errorf("%d bytes came, and the header %q; want none and %q", len(a.data), a.header.Get("Sidestep-Claim"), want)
	}
	if got := a.header.Get("Content-Type"); got != "image/png" {
		t.Errorf("the data's type is %q", got)
	}
	for rng, want := range map[string][]byte{"": data, "bytes=1048570-1048585": data[1048570:1048586], "bytes=-5": data[len(data)-5:]} {
		r, err := http.NewRequest(http.MethodGet, a.header.Get("Ce-Dataref"), nil)
		if err != nil {
			t.Fatal(err)
		}
		if rng != "" {
			r.Header.Set("Range", rng)
		}
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(res.Body)
		res.Body.Close()
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%q yields %d bytes, %v; want %d", rng, len(got), err, len(want))
		}
	}
	if b := w.next("the second step, by value"); !bytes.Equal(b.data, data) {
		t.Errorf("the second step got %d bytes, %v", len(b.data), b.err)
	}
	w.settled(1)
	if n := len(w.Objects()); n != 1 {
		t.Errorf("%d objects, want 1", n)
	}
}

func TestPayload_AReferenceThatIsPassedOnKeepsItsType(t *testing.T) {
	t.Parallel()
	w := newWire(t, func(c *channel.ClaimsConfig) { c.LinkBase = "http://links.test" })
	untyped := w.server(func(rw http.ResponseWriter, r *http.Request) {
		r.Header.Del("Content-Type")
		echo(rw, r)
	})
	w.Apply(httpFlow(func(i int, s *channel.Subscription) { s.Subscriber.Reference = i == 0 }, untyped, w.server(w.taking(accepted)))...)
	w.Publish("c0", w.Large("1", RandomBytes(1, 1<<20)))
	if a := w.next("the second step"); len(a.data) != 1<<20 || a.header.Get("Content-Type") != "image/png" {
		t.Errorf("got %d bytes of type %q", len(a.data), a.header.Get("Content-Type"))
	}
}

// A step receives 256 MiB, and answers with a different 256 MiB for the next step. Only a few buffers may be in memory.
func TestPayload_LargePayloadPassesInConstantMemory(t *testing.T) {
	if RaceEnabled {
		t.Skip(LargeData)
	}
	const size = 256 << 20
	w := newWire(t)
	store := newGenerated(size)
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err != nil {
		t.Fatal(err)
	}
	room, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": store}, Current: "main", Keys: keys})
	if err != nil {
		t.Fatal(err)
	}
	claims, err := channel.NewClaims(channel.ClaimsConfig{Room: room})
	if err != nil {
		t.Fatal(err)
	}
	sender := egress.New(egress.Config{Payloads: claims})
	defer sender.Close()
	w.Stop()
	w.Start(func(c *channel.Config) { c.Claims, c.Sender = claims, sender })

	check := func(seed byte, r *http.Request) {
		if n, err := io.Copy(&comparing{want: pattern(seed, 0, size)}, r.Body); n != size || err != nil {
			t.Errorf("%d bytes came, %v", n, err)
		}
	}
	first := w.server(func(rw http.ResponseWriter, r *http.Request) {
		check(1, r)
		rw.Header().Set("Ce-Specversion", "1.0")
		for name, v := range map[string]string{"Ce-Id": "2", "Ce-Type": "t", "Ce-Source": "s", "Content-Type": "video/mp4"} {
			rw.Header().Set(name, v)
		}
		_, _ = io.Copy(rw, pattern(2, 0, size))
	})
	last := w.server(func(rw http.ResponseWriter, r *http.Request) {
		check(2, r)
		rw.WriteHeader(http.StatusAccepted)
	})
	w.Apply(httpFlow(nil, first, last)...)

	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	before, most := m.HeapAlloc, uint64(0)
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-stop:
				return
			case <-time.After(5 * time.Millisecond):
				runtime.ReadMemStats(&m)
				most = max(most, m.HeapAlloc)
			}
		}
	}()
	p, err := claims.Store(t.Context(), event.Incoming{Owner: "ns/c0", Rest: pattern(1, 0, size), Length: size})
	if err != nil {
		t.Fatal(err)
	}
	e := NewEvent("1")
	e.Data, e.Payload = nil, p
	w.Publish("c0", e)
	w.settled(1)
	close(stop)
	<-done
	const maxGrowth = 64 << 20 // a quarter of one payload, so buffering a whole payload fails the test
	if grown := int64(most) - int64(before); grown > maxGrowth {
		t.Errorf("the heap grew by %d MiB", grown>>20)
	} else {
		t.Logf("the heap grew by %d KiB", grown>>10)
	}
}

// comparing is a writer that fails if the written bytes differ from want.
type comparing struct {
	want io.Reader
	b    [32 << 10]byte
}

func (c *comparing) Write(p []byte) (int, error) {
	for n := 0; n < len(p); {
		k, err := c.want.Read(c.b[:min(len(c.b), len(p)-n)])
		if err != nil || !bytes.Equal(c.b[:k], p[n:n+k]) {
			return n, errors.New("other bytes than were sent")
		}
		n += k
	}
	return len(p), nil
}
