package ingress_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// bug panics the first time that it is hit.
type bug struct{ over atomic.Bool }

func (b *bug) hit() {
	if !b.over.Swap(true) {
		panic(panics.Injected{})
	}
}

// Read implements io.Reader, so that a test can append b to a request body. Reading that body then panics.
func (b *bug) Read([]byte) (int, error) {
	b.hit()
	return 0, io.EOF
}

func (b *bug) inStore(f *fixture, at faultstore.Op) {
	f.payloads.SetPlan(func(op faultstore.Op, _ string) error {
		if op == at {
			b.hit()
		}
		return nil
	})
}

// wantContained checks the answer to a request that has panicked, and that the request has left nothing behind.
func (f *fixture) wantContained(a answer, panicsBefore uint64) {
	f.t.Helper()
	if a.status != http.StatusInternalServerError || a.text != "internal error" {
		f.t.Errorf("got %d, %q", a.status, a.text)
	}
	if n := panics.Count() - panicsBefore; n != 1 {
		f.t.Errorf("%d panics are counted", n)
	}
	f.wantWaiting(0)
	f.wantBudgetFree()
	epoch := f.apply(aChannel())
	await.For(f.t, "the earlier table to be let go", func() bool { return f.dispatcher.Observed() == epoch })
	f.post("it", nil).want(f.t, http.StatusAccepted, "")
}

func TestAPanicCostsOnlyItsRequest(t *testing.T) {
	large := strings.Repeat("x", 1<<20)
	for name, tt := range map[string]struct {
		plant func(*fixture, *bug)
		body  string
		edit  func(*http.Request)
	}{
		"while the table is held": {plant: func(f *fixture, b *bug) {
			f.handler.Entrances = func(string) []string { b.hit(); return nil }
		}, edit: func(r *http.Request) { r.URL.Path = "/ns/other" }},
		"with a body in memory": {plant: func(f *fixture, b *bug) {
			f.handler.Admit = func(context.Context, *channel.Channel, string) (func(*event.Event) error, error) {
				return func(*event.Event) error { b.hit(); return nil }, nil
			}
		}},
		"in the payload store, while the client sends": {plant: func(f *fixture, b *bug) { b.inStore(f, faultstore.Put) }, body: large},
		"in the backend, with a caller's place": {plant: func(f *fixture, b *bug) {
			f.faults.SetPlan(func(c faultbackend.Call) faultbackend.Fault {
				if c.Op == faultbackend.Publish {
					b.hit()
				}
				return faultbackend.Fault{}
			})
		}, edit: headers("Prefer", "wait=30")},
		"in the observer, with a caller's place": {plant: func(f *fixture, b *bug) {
			f.handler.Observe = func(*channel.Channel, int, int, time.Duration) { b.hit() }
		}, edit: headers("Prefer", "wait=30")},
		"at the link of a late answer": {plant: func(f *fixture, b *bug) {
			f.handler.AdmitLink = func() error { b.hit(); return nil }
		}, edit: func(r *http.Request) { r.URL.Path = channel.LateAnswerPath + "x" }},
	} {
		t.Run(name, func(t *testing.T) {
			f, before := answering(t, func(http.ResponseWriter, *http.Request) {}), panics.Count()
			tt.plant(f, new(bug))
			f.wantContained(f.post(tt.body, tt.edit), before)
		})
	}
}

// Both a small and a large body are tested, because a large one is read in a separate goroutine with its own panic recovery.
func TestAPanicWhileABodyIsReadCostsOnlyItsRequest(t *testing.T) {
	for _, size := range []int{100, 1 << 20} {
		f, before := answering(t, echo), panics.Count()
		w := httptest.NewRecorder()
		f.handler.ServeHTTP(w, request(t.Context(), "http://ingress", "", func(r *http.Request) {
			r.Body, r.ContentLength = io.NopCloser(io.MultiReader(strings.NewReader(strings.Repeat("x", size)), new(bug))), -1
		}))
		f.wantContained(read(t, w.Result()), before)
	}
}

func TestAPanicWhileACallerWaitsCostsOnlyItsRequest(t *testing.T) {
	for name, wait := range map[string]string{"in the server": "wait=0", "after its connection has left the server": "wait=1"} {
		t.Run(name, func(t *testing.T) {
			step, release := held()
			f, before := answering(t, step), panics.Count()
			defer release()
			new(bug).inStore(f, faultstore.Put) // panic while storing the token, which happens when the wait expires
			a := f.post("it", headers("Prefer", wait))
			release()
			f.wantContained(a, before)
		})
	}
}
