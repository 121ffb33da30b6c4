package livetest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/internal/ordershop"
)

// No order is decided until the end, so every run waits through a workflow change, a backend move and new dispatchers.
func TestOrdersWaitThroughAnEditAMoveAndNewDispatchers(t *testing.T) {
	w := begin(t)
	ds := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}
	var serving atomic.Pointer[running]
	serving.Store(ds[0])
	decide := make(chan struct{})
	transport := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, serving.Load().address) // stands in for the dispatchers' Service
	}}
	defer transport.CloseIdleConnections()
	shop := &ordershop.Shop{Orders: 30, Client: &http.Client{Transport: transport}, Every: time.Millisecond}
	shop.Think = func(ctx context.Context) {
		select {
		case <-decide:
		case <-ctx.Done():
		}
	}
	server := httptest.NewServer(shop)
	defer server.Close()
	w.broker("news")
	w.workflow("order", ordershop.Order(server.URL, 1))
	w.workflowSays("order", `do[2].refund.run.workflow.name: ref: sidestepworkflows.messaging.sidestep.dev "refund" not found`)
	w.workflow("refund", ordershop.Refund(server.URL))
	w.workflowSays("refund", "")
	shop.Workflow = w.workflowSays("order", "").Status.Address.URL.String()
	shop.Broker = w.get("news-kn-broker").Status.Address.URL.String()
	defer w.inBackground(func(ctx context.Context) error { shop.Run(ctx); return nil })()
	reaches := func(what string, count func(ordershop.Report) int) {
		t.Helper()
		await.For(t, "all orders to "+what, func() error {
			if r := shop.Report(); count(r) < shop.Orders {
				return fmt.Errorf("%+v", r)
			}
			return nil
		})
	}
	reaches("ask", func(r ordershop.Report) int { return r.Asked })

	w.workflow("order", ordershop.Order(server.URL, 2))
	w.workflowSays("order", "")
	if listens := w.get("order").Spec.Workflow.Listens; len(listens) != 2 || listens[0].Until != nil || listens[1].Until == nil {
		t.Errorf("it listens to %+v, want the new filter and for a while the former one", listens)
	}
	w.configure(natsData("nats://a:1"))
	await.For(t, "the move", w.at("order", natsID("nats://a:1")))
	serving.Store(w.dispatcher("d-3", "127.0.0.3"))
	for _, d := range ds {
		d.kill()
		w.gone(d.name)
	}
	close(decide)
	reaches("end", func(r ordershop.Report) int { return r.Ended })
	if wrong := shop.Report().Wrong; len(wrong) > 0 {
		t.Error(strings.Join(wrong, "\n"))
	}
}
