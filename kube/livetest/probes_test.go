package livetest

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"knative.dev/pkg/apis"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
)

// The outage is timed so that the first health probe fails, and the second succeeds only after the 10 s at which a backend counts
// as down. A probe times out after 5 s, and the next starts 2 s later.
const (
	outage     = 11700 * time.Millisecond
	outageLate = 10100 * time.Millisecond
)

// hangingServers simulates backends that hang during an outage. A probe by the controller starts the outage.
type hangingServers struct {
	*servers
	opened atomic.Int32
	armed  atomic.Bool
	began  atomic.Pointer[time.Time]
}

func (s *hangingServers) Open(ctx context.Context, spec backends.Spec, logger *slog.Logger) (backend.Backend, error) {
	b, err := s.servers.Open(ctx, spec, logger)
	if err != nil {
		return nil, err
	}
	isController := s.opened.Add(1) == 1
	return faultbackend.New(b, func(c faultbackend.Call) faultbackend.Fault {
		if now := time.Now(); isController && c.Op == faultbackend.Lag && c.Log == "-/-" && s.armed.Swap(false) {
			s.began.Store(&now)
		}
		if began := s.began.Load(); began != nil {
			return faultbackend.Fault{Delay: outage - time.Since(*began)}
		}
		return faultbackend.Fault{}
	}), nil
}

func TestAFlowThatIsMadeWhileTheStoreReturnsBetweenTwoProbesLosesNothing(t *testing.T) {
	var store *hangingServers
	w := beginWith(t, func(w *world) reconcile.Servers {
		store = &hangingServers{servers: w.servers}
		return store
	})
	w.make("older", v1alpha1.SidestepChannelSpec{})
	await.For(t, "the controller's connection", w.condition("older", v1alpha1.ConditionBackendReady, corev1.ConditionTrue, ""))
	d, end := w.dispatcher("d-1", "127.0.0.1"), newLedger(t)
	echo := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		for name, values := range r.Header {
			if strings.HasPrefix(name, "Ce-") {
				rw.Header()[name] = values
			}
		}
		_, _ = io.Copy(rw, r.Body)
	}))
	t.Cleanup(echo.Close)

	store.armed.Store(true)
	await.For(t, "a probe", func() error {
		if store.began.Load() == nil {
			return io.ErrNoProgress
		}
		return nil
	})
	time.Sleep(outageLate - time.Since(*store.began.Load()))
	w.make("a", v1alpha1.SidestepChannelSpec{ShortCircuit: "Never"})
	w.make("b", v1alpha1.SidestepChannelSpec{ShortCircuit: "Never"})
	first := patient(t, "1", echo.URL)
	first.ReplyURI = apis.HTTP("b-kn-channel." + w.namespace + ".svc.cluster.local")
	w.subscribe("b", patient(t, "2", end.url))
	w.subscribe("a", first)

	for _, name := range []string{"older", "a", "b"} {
		await.For(t, "channel "+name, w.condition(name, v1alpha1.ConditionReady, corev1.ConditionTrue, ""))
	}
	await.For(t, "the first step", w.subscribed("a", "1", corev1.ConditionTrue, ""))
	await.For(t, "the second step", w.subscribed("b", "2", corev1.ConditionTrue, ""))
	if status := d.post("a", "order"); status != http.StatusAccepted {
		t.Fatalf("answered %d", status)
	}
	w.delivered(end, []string{"order"})
}
