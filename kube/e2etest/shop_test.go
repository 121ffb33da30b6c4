package e2etest

import (
	"fmt"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/internal/ordershop"
)

// shop is a namespace with the order workflow, and a pod that posts orders and then approves, refuses or cancels them.
type shop struct{ *scene }

// openShop applies the workflows and their Broker, and starts to post orders. The flags go to "actor shop".
func (s *scene) openShop(orders int, flags ...string) *shop {
	s.t.Helper()
	p := &shop{s}
	s.apply(`
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata:
  name: news
  annotations: {eventing.knative.dev/broker.class: Sidestep}
`)
	s.workflow("refund", ordershop.Refund(p.url()))
	s.workflow("order", ordershop.Order(p.url(), 1))
	s.part("shop", "shop", append(flags, "--orders", strconv.Itoa(orders),
		"--workflow", s.status(ourVersion, "SidestepWorkflow", "order", "address", "url"),
		"--broker", s.status("eventing.knative.dev/v1", "Broker", "news", "address", "url"))...)
	return p
}

func (p *shop) url() string { return "http://shop." + p.ns + ".svc" }

// decide lets the shop approve, refuse or cancel n more orders. The shop must have been started with --held.
func (p *shop) decide(n int) {
	p.t.Helper()
	if err := p.ask("POST", "shop", "decide/"+strconv.Itoa(n), nil); err != nil {
		p.t.Fatal(err)
	}
}

// awaitAsked waits until n orders have asked for approval.
func (p *shop) awaitAsked(n int) {
	p.t.Helper()
	p.await(fmt.Sprint(n, " orders to ask"), func(r ordershop.Report) bool { return r.Asked >= n })
}

// awaitEnded waits until n orders have ended.
func (p *shop) awaitEnded(n int) {
	p.t.Helper()
	p.await(fmt.Sprint(n, " orders to end"), func(r ordershop.Report) bool { return r.Ended >= n })
}

// await polls the shop's report until the given condition holds. It fails the test if an order has an unexpected outcome.
func (p *shop) await(what string, reached func(ordershop.Report) bool) {
	p.t.Helper()
	var r ordershop.Report
	await.Within(p.t, 15*time.Minute, what, func() error {
		if err := p.ask("GET", "shop", "report", &r); err != nil || reached(r) {
			return err
		}
		return fmt.Errorf("%d have asked for approval, and %d have ended", r.Asked, r.Ended)
	})
	if len(r.Wrong) > 0 {
		p.t.Errorf("%d orders have ended otherwise than the reference, such as %s", len(r.Wrong), r.Wrong[0])
	}
}
