package backendtest

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
)

// recorder is a fake testing.TB that records a property's failures instead of failing the test.
type recorder struct {
	testing.TB // provides the methods that recorder does not override
	ctx        context.Context
	cancel     context.CancelFunc

	mu       sync.Mutex
	failures []string
	skipped  bool
	cleanups []func()
}

func (r *recorder) Helper()                  {}
func (r *recorder) Log(...any)               {}
func (r *recorder) Logf(string, ...any)      {}
func (r *recorder) Context() context.Context { return r.ctx }

func (r *recorder) Errorf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures = append(r.failures, fmt.Sprintf(format, args...))
}

func (r *recorder) Error(args ...any) { r.Errorf("%s", fmt.Sprint(args...)) }

func (r *recorder) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

func (r *recorder) Fatal(args ...any) { r.Fatalf("%s", fmt.Sprint(args...)) }

func (r *recorder) FailNow() { r.Fatal("FailNow") }

func (r *recorder) Skip(...any) {
	r.skipped = true
	runtime.Goexit()
}

func (r *recorder) Cleanup(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cleanups = append(r.cleanups, f)
}

// try runs a property against a harness, and returns its failure messages.
func try(t *testing.T, p property, h Harness) (failures []string, skipped bool) {
	r := &recorder{TB: t}
	r.ctx, r.cancel = context.WithCancel(t.Context())
	inGoroutine(func() { p.run(newFixture(r, h)) })
	r.cancel()
	for len(r.cleanups) > 0 {
		last := len(r.cleanups) - 1
		f := r.cleanups[last]
		r.cleanups = r.cleanups[:last]
		inGoroutine(f)
	}
	return r.failures, r.skipped
}

// inGoroutine runs f in its own goroutine and waits for it, so that f may call runtime.Goexit.
func inGoroutine(f func()) {
	var wg sync.WaitGroup
	wg.Go(f)
	wg.Wait()
}

// mutantHarness returns a harness that wraps every connection with spoil.
func mutantHarness(spoil func(backend.Backend) backend.Backend) Harness {
	store := membackend.NewStore(membackend.Options{MaxRecordBytes: 64 << 10})
	var mu sync.Mutex
	inner := make(map[backend.Backend]*membackend.Backend)
	find := func(b backend.Backend) *membackend.Backend {
		mu.Lock()
		defer mu.Unlock()
		return inner[b]
	}
	return Harness{
		Connect: func(testing.TB) backend.Backend {
			m := store.Connect()
			b := spoil(m)
			mu.Lock()
			defer mu.Unlock()
			inner[b] = m
			return b
		},
		Kill: func(_ testing.TB, b backend.Backend) { find(b).Kill() },
		Cut:  func(_ testing.TB, b backend.Backend) { find(b).Cut() },
		Mend: func(_ testing.TB, b backend.Backend) { find(b).Mend() },
		Restart: func(testing.TB) {
			mu.Lock()
			defer mu.Unlock()
			for _, m := range inner {
				m.Cut()
			}
			for _, m := range inner {
				m.Mend()
			}
		},
		Empty: func(testing.TB) { store.Empty() },
		Facts: Facts{Dedup: true, Patience: 500 * time.Millisecond},
	}
}

// Each mutant is a backend that breaks one guarantee. The properties listed for it must fail, which proves that they test something.
func TestNoMutantPasses(t *testing.T) {
	t.Parallel()
	for name, m := range mutants {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, want := range m.caughtBy {
				i := slices.IndexFunc(allProperties(), func(p property) bool { return p.name == want })
				if i < 0 {
					t.Fatalf("there is no property %q", want)
				}
				t.Logf("%q: %.200s", want, strings.Join(notice(t, allProperties()[i], m.spoil), "; "))
			}
		})
	}
}

// mutantTries is how often a test is run to catch a deliberately broken backend. One run is not enough: if there are several
// consumers, the faulty one may receive no record at all.
const mutantTries = 5

// notice runs the test p against a backend broken by the spoil function, and returns the test's failure messages.
func notice(t *testing.T, p property, spoil func(backend.Backend) backend.Backend) []string {
	t.Helper()
	for range mutantTries {
		failures, skipped := try(t, p, mutantHarness(spoil))
		if skipped {
			t.Errorf("%q was skipped", p.name)
			return nil
		}
		if len(failures) > 0 {
			return failures
		}
	}
	t.Errorf("%q did not notice in %d runs", p.name, mutantTries)
	return nil
}

func allProperties() []property { return slices.Concat(together(), restartProperties, emptyProperties) }

// A real broker may need longer to start than the suite waits for a backend.
func TestASlowStartOfTheBrokerDoesNotFail(t *testing.T) {
	t.Parallel()
	for _, p := range slices.Concat(restartProperties, emptyProperties) {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				// Without the delay, all records would be published before the first restart.
				delay := faults(every(faultbackend.Publish, 1, faultbackend.Fault{Delay: time.Millisecond}))
				var connections []backend.Backend
				h := mutantHarness(func(b backend.Backend) backend.Backend {
					b = delay(b)
					connections = append(connections, b)
					return b
				})
				h.Restart = func(t testing.TB) {
					for _, b := range connections {
						h.Cut(t, b)
						defer h.Mend(t, b)
					}
					time.Sleep(2 * h.Facts.Patience)
				}
				empty := h.Empty
				h.Empty = func(t testing.TB) {
					empty(t)
					h.Restart(t)
				}
				p.run(newFixture(t, h))
			})
		})
	}
}

// With a harness that has only Connect, the properties that need more must be skipped, not fail.
func TestMissingCapabilityDoesNotFail(t *testing.T) {
	t.Parallel()
	for _, p := range allProperties() {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			h := mutantHarness(func(b backend.Backend) backend.Backend { return b })
			h = Harness{Connect: h.Connect}
			failures, skipped := try(t, p, h)
			if len(failures) > 0 {
				t.Errorf("failed: %s", strings.Join(failures, "; "))
			}
			needs := strings.Contains(p.name, "kill") || strings.Contains(p.name, "cut") || strings.Contains(p.name, "restart") ||
				strings.Contains(p.name, "comes back empty")
			if needs && !skipped && !strings.Contains(p.name, "history") {
				t.Error("was not skipped")
			}
		})
	}
}

func faults(rules ...faultbackend.Rule) func(backend.Backend) backend.Backend {
	return func(b backend.Backend) backend.Backend { return faultbackend.New(b, faultbackend.Script(rules...)) }
}

// every returns a rule that injects f into the nth and all later calls of op.
func every(op faultbackend.Op, n int, f faultbackend.Fault) faultbackend.Rule {
	return faultbackend.Rule{Op: op, First: n, Last: -1, Fault: f}
}
