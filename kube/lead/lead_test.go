package lead

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	coordination "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	coordinationv1 "k8s.io/client-go/kubernetes/typed/coordination/v1"
	fakecoordinationv1 "k8s.io/client-go/kubernetes/typed/coordination/v1/fake"
	clienttesting "k8s.io/client-go/testing"
)

const service = "shop/pay"

var errDown = errors.New("connection refused")

// dispatcher competes for Leases over its own API connection, which the test can cut.
type dispatcher struct {
	Leads
	coordinationv1.LeaseInterface
	cut     atomic.Bool
	changes atomic.Int64
	said    bytes.Buffer
	stop    context.CancelFunc
}

// newLeases returns a fake API client for Leases.
func newLeases() coordinationv1.LeasesGetter {
	f := new(clienttesting.Fake)
	f.AddReactor("*", "leases", clienttesting.ObjectReaction(clienttesting.NewObjectTracker(scheme.Scheme, scheme.Codecs.UniversalDecoder())))
	return &fakecoordinationv1.FakeCoordinationV1{Fake: f}
}

// start runs a dispatcher that competes for the Service's Lease.
func start(t *testing.T, api coordinationv1.LeasesGetter, name string) *dispatcher {
	t.Helper()
	d := &dispatcher{LeaseInterface: api.Leases("system")}
	d.Leads = Leads{
		API: d, Namespace: "system", Identity: name, Changed: func() { d.changes.Add(1) },
		Logger: slog.New(slog.NewTextHandler(&d.said, nil)),
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { d.Run(ctx); close(ended) }()
	d.stop = func() { cancel(); <-ended }
	d.Of(service)
	return d
}

func (d *dispatcher) Leases(string) coordinationv1.LeaseInterface { return d }

func (d *dispatcher) Get(ctx context.Context, name string, o metav1.GetOptions) (*coordination.Lease, error) {
	if d.cut.Load() {
		return nil, errDown
	}
	return d.LeaseInterface.Get(ctx, name, o)
}

func (d *dispatcher) Update(ctx context.Context, l *coordination.Lease, o metav1.UpdateOptions) (*coordination.Lease, error) {
	if d.cut.Load() {
		return nil, errDown
	}
	return d.LeaseInterface.Update(ctx, l, o)
}

// await waits until ok returns true, and checks that a and b never lead at the same time.
func await(t *testing.T, most time.Duration, a, b *dispatcher, ok func() bool) (took time.Duration) {
	t.Helper()
	began := time.Now()
	for !ok() {
		if a.Of(service) && b.Of(service) {
			t.Fatal("two dispatchers deliver to one Service")
		}
		if time.Since(began) > most {
			t.Fatalf("waited %v", most)
		}
		time.Sleep(50 * time.Millisecond)
	}
	return time.Since(began)
}

func TestOneDispatcherAloneDeliversToAService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := newLeases()
		a, b := start(t, api, "a"), start(t, api, "b")
		defer func() { a.stop(); b.stop() }()
		await(t, spread+time.Second, a, b, func() bool { return a.Of(service) || b.Of(service) })
		first, other := a, b
		if b.Of(service) {
			first, other = b, a
		}
		if first.changes.Load() != 1 || other.changes.Load() != 0 {
			t.Errorf("told of %d and %d changes, want 1 and 0", first.changes.Load(), other.changes.Load())
		}

		// When the leader loses the API server, it stops delivering before its Lease expires.
		first.cut.Store(true)
		await(t, renewWithin+2*retryInterval, a, b, func() bool { return !first.Of(service) })
		if took := await(t, LeaseFor, a, b, func() bool { return other.Of(service) }); took < time.Second {
			t.Errorf("another one begins after %v: what was under way had no time to end", took)
		}
		synctest.Wait()
		if n := strings.Count(first.said.String(), "they wait until it can"); n != 1 {
			t.Errorf("it was said %d times that there is trouble, want once:\n%s", n, &first.said)
		}

		// A dispatcher that shuts down releases its Lease immediately.
		first.cut.Store(false)
		other.stop()
		await(t, 3*retryInterval, a, b, func() bool { return first.Of(service) })
	})
}
