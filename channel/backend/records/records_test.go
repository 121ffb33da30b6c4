package records_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

const group = "g"

var from = backend.SideLog("ns/c", group, "dead-letters")

// newLogs creates a side log with n records, and the empty log ns/to.
func newLogs(t *testing.T, n int) (*membackend.Store, *membackend.Backend) {
	t.Helper()
	store := membackend.NewStore(membackend.Options{})
	b := store.Connect()
	groups := &backend.Groups{{Name: group}}
	for _, l := range []backend.Log{{Name: "ns/c", Groups: groups}, {Name: "ns/to", Groups: groups}} {
		if _, err := b.EnsureLog(t.Context(), l); err != nil {
			t.Fatal(err)
		}
	}
	if err := backend.EnsureSideLog(t.Context(), b, from); err != nil {
		t.Fatal(err)
	}
	for i := range n {
		if err := b.Publish(t.Context(), from, &backend.Record{Data: []byte(strconv.Itoa(i))}); err != nil {
			t.Fatal(err)
		}
	}
	return store, b
}

// in returns the group's unacked records in a log, in order.
func in(t *testing.T, b backend.Backend, log string) (all []string) {
	t.Helper()
	if browser, ok := b.(backend.Browser); ok && backend.MainLog(log) != log {
		if err := browser.Browse(t.Context(), log, backend.Position{}, func(d *backend.Delivery) bool {
			all = append(all, string(d.Data))
			return true
		}); err != nil {
			t.Fatal(err)
		}
		return all
	}
	err := records.Carry(t.Context(), b, log, group, records.Options{}, func(_ context.Context, d *backend.Delivery) error {
		all = append(all, string(d.Data))
		return records.ErrStays
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// After any failure or crash, each record must be in at least one of the two logs: it is acked only after its copy is stored.
func TestNoRecordIsLostOnItsWay(t *testing.T) {
	for seed := range uint64(200) {
		synctest.Test(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 1))
			n, atOnce := 1+r.IntN(100), r.IntN(20)
			store, calm := newLogs(t, n)
			plan := faultbackend.Random(seed,
				faultbackend.Chance{Op: faultbackend.Publish, Probability: 0.05, Fault: faultbackend.Fault{Do: faultbackend.Fail}},
				faultbackend.Chance{Op: faultbackend.Publish, Probability: 0.05, Fault: faultbackend.Fault{Do: faultbackend.LoseConfirmation}},
				faultbackend.Chance{Op: faultbackend.Publish, Probability: 0.2, Fault: faultbackend.Fault{Delay: time.Second}},
				faultbackend.Chance{Op: faultbackend.Ack, Probability: 0.1, Fault: faultbackend.Fault{Do: faultbackend.Drop}},
				faultbackend.Chance{Op: faultbackend.Receive, Probability: 0.05, Fault: faultbackend.Fault{Do: faultbackend.LoseConfirmation}},
				faultbackend.Chance{Op: faultbackend.Subscribe, Probability: 0.05, Fault: faultbackend.Fault{Do: faultbackend.Fail}},
				faultbackend.Chance{Op: faultbackend.Lag, Probability: 0.05, Fault: faultbackend.Fault{Do: faultbackend.Fail}},
			)
			for attempt := 0; ; attempt++ {
				inner := store.Connect()
				b := faultbackend.New(inner, plan)
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+r.IntN(20))*time.Second)
				var mu sync.Mutex
				under, most := 0, 0
				count := func(by int) {
					mu.Lock()
					defer mu.Unlock()
					under += by
					most = max(most, under)
				}
				err := records.Carry(ctx, b, from, group, records.Options{AtOnce: atOnce}, func(_ context.Context, d *backend.Delivery) error {
					count(1)
					defer count(-1)
					return b.Publish(t.Context(), "ns/to", records.Again(d))
				})
				cancel()
				if most > max(1, atOnce) || under != 0 {
					t.Errorf("seed %d: %d records were under way at once, want %d; %d are in the end", seed, most, atOnce, under)
				}
				if r.IntN(2) == 0 {
					inner.Kill()
				}
				if err := b.Close(context.WithoutCancel(t.Context())); err != nil && !errors.Is(err, backend.ErrUnavailable) {
					t.Error(err)
				}
				left := in(t, calm, from)
				there := in(t, calm, "ns/to")
				for i := range n {
					if id := strconv.Itoa(i); !slices.Contains(left, id) && !slices.Contains(there, id) {
						t.Fatalf("seed %d: record %s is in neither log after %v", seed, id, err)
					}
				}
				if len(left) == 0 {
					break
				}
				if attempt == 100 {
					t.Fatalf("seed %d: %d records are left after 100 attempts, the last one: %v", seed, len(left), err)
				}
				plan = faultbackend.Random(seed+uint64(attempt)<<32, faultbackend.Chance{
					Op: faultbackend.Publish, Probability: 0.01, Fault: faultbackend.Fault{Do: faultbackend.Fail},
				})
			}
		})
	}
}

func TestOnlyTheChosenRecordsAreCarried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := newLogs(t, 1000)
		only := make(map[backend.Position]bool)
		for d, err := range records.All(t.Context(), b, from, backend.Position{}) {
			if err != nil {
				t.Fatal(err)
			}
			if len(d.Data) == 3 && d.Data[2] == '7' {
				only[d.Position()] = true
			}
			if len(only) == 5 {
				break
			}
		}
		var got []string
		began := time.Now()
		err := records.Carry(t.Context(), b, from, group, records.Options{Only: only}, func(_ context.Context, d *backend.Delivery) error {
			got = append(got, string(d.Data))
			return nil
		})
		if want := []string{"107", "117", "127", "137", "147"}; err != nil || !slices.Equal(got, want) || time.Since(began) > 0 {
			t.Errorf("carried are %q after %v, %v; want %q at once", got, time.Since(began), err, want)
		}
		if left := in(t, b, from); len(left) != 995 || slices.Contains(left, "127") {
			t.Errorf("%d records are left", len(left))
		}
	})
}

func TestRecordsThatStayHoldUpNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := newLogs(t, 500)
		seen := 0
		err := records.Carry(t.Context(), b, from, group, records.Options{}, func(_ context.Context, d *backend.Delivery) error {
			if seen++; seen == 500 {
				return nil
			}
			return fmt.Errorf("not this one: %w", records.ErrStays)
		})
		if left := in(t, b, from); err != nil || seen != 500 || len(left) != 499 {
			t.Errorf("%d records came, and %d are left, %v", seen, len(left), err)
		}
	})
}

func TestHowCarryEnds(t *testing.T) {
	slow := func(ctx context.Context, _ *backend.Delivery) error {
		time.Sleep(time.Second)
		return nil
	}
	broken := errors.New("broken")
	for name, tt := range map[string]struct {
		options records.Options
		store   func(context.Context, *backend.Delivery) error
		timeout time.Duration
		held    int // records that another subscriber has received and not acked
		want    error
		left    int
	}{
		"all are carried":           {store: slow, left: 0},
		"its time is up":            {store: slow, options: records.Options{Time: 4500 * time.Millisecond}, left: 4},
		"its context ends":          {store: slow, timeout: 4500 * time.Millisecond, want: context.DeadlineExceeded, left: 5},
		"another member has some":   {store: slow, held: 3, want: records.ErrHeld, left: 3},
		"a record cannot be stored": {store: func(context.Context, *backend.Delivery) error { return broken }, want: broken, left: 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, b := newLogs(t, 10)
				ctx := t.Context()
				if tt.timeout > 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, tt.timeout)
					defer cancel()
				}
				other, err := b.Subscribe(ctx, from, group, backend.Options{})
				if err != nil {
					t.Fatal(err)
				}
				for range tt.held {
					if _, err := other.Receive(ctx); err != nil {
						t.Fatal(err)
					}
				}
				if err := records.Carry(ctx, b, from, group, tt.options, tt.store); !errors.Is(err, tt.want) {
					t.Errorf("it ended with %v, want %v", err, tt.want)
				}
				if err := other.Close(); err != nil {
					t.Fatal(err)
				}
				if left := in(t, b, from); len(left) != tt.left {
					t.Errorf("left are %q, want %d", left, tt.left)
				}
			})
		})
	}
}

// withoutBrowser hides the backend's Browse method.
type withoutBrowser struct{ backend.SideKeeper }

func TestRecordsAreShownAndStay(t *testing.T) {
	for _, browses := range []bool{true, false} {
		t.Run(fmt.Sprint("browser ", browses), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, store := newLogs(t, 50)
				var b backend.Backend = store
				if !browses {
					b = withoutBrowser{store}
				}
				var got []string
				var at backend.Position
				for page := 0; page <= 50/7; page++ {
					n := 0
					for d, err := range records.All(t.Context(), b, from, at) {
						if err != nil {
							t.Fatal(err)
						}
						got, at = append(got, string(d.Data)), d.Position()
						if n++; n == 7 {
							break
						}
					}
				}
				if want := in(t, store, from); len(want) != 50 || !slices.Equal(got, want) {
					t.Errorf("shown are %q, want %q", got, want)
				}
				for d, err := range records.All(t.Context(), b, backend.SideLog("ns/c", group, "none"), backend.Position{}) {
					t.Errorf("where there is no log: %v, %v", d, err)
				}
			})
		})
	}
}

func TestRecordsWithAKeyKeepTheirOrderWhileOthersAreCarriedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 100
		_, b := newLogs(t, n)
		for i := range n {
			if err := b.Publish(t.Context(), from, &backend.Record{Key: "k", Data: []byte(strconv.Itoa(i))}); err != nil {
				t.Fatal(err)
			}
		}
		var keyed []int
		var lastWithout atomic.Int64
		began, full := time.Now(), errors.New("full")
		err := records.Carry(t.Context(), b, from, group, records.Options{AtOnce: n, ByKey: true}, func(_ context.Context, d *backend.Delivery) error {
			i, _ := strconv.Atoi(string(d.Data))
			time.Sleep(time.Duration(n-i) * time.Millisecond) // earlier records take longer
			switch {
			case d.Key == "":
				lastWithout.Store(int64(time.Since(began)))
			case i == n/2:
				return full
			default:
				keyed = append(keyed, i)
			}
			return nil
		})
		if !errors.Is(err, full) || len(keyed) != n/2 || !slices.IsSorted(keyed) || time.Duration(lastWithout.Load()) > n*time.Millisecond {
			t.Errorf("%v after %v; those without a key took %v", err, keyed, time.Duration(lastWithout.Load()))
		}
	})
}
