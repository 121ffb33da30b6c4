package sidecar

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// panicAtDial makes the sidecar panic when it first connects to the step.
func (p *pod) panicAtDial(s *stepServer) {
	var over atomic.Bool
	p.Sidecar.client.Close()
	p.Sidecar.client = egress.New(egress.Config{
		Payloads: p.spool,
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			if address == p.step(s.port).address && !over.Swap(true) {
				panic(panics.Injected{})
			}
			return p.dialStep(ctx, network, address)
		},
	})
}

func TestAPanicCostsOnlyItsChain(t *testing.T) {
	t.Parallel()
	first, second := newStepServer(t, answerer("first")), newStepServer(t, answerer("end"))
	p := newPod(t, someClaims(t, func(c *Config) { c.Memory = littleMemory }), first, second)
	p.panicAtDial(second)
	if a := p.post(relayed, noLimits); a.status != http.StatusInternalServerError || a.body != "internal error\n" || a.Kind != 0 {
		t.Errorf("got %d, %q, %+v", a.status, a.body, a.Outcome)
	}
	p.nothingLeft()
	p.post("x", noLimits).want(t, wire.Completed, 0, 0, 2, "end")
	if m := p.metrics(); !strings.Contains(m, "\nsidestep_internal_errors_total ") || strings.Contains(m, "internal_errors_total 0") {
		t.Errorf("the panic is not counted:\n%s", m)
	}
}

func TestAPanicCostsOnlyItsRequestWithoutASlip(t *testing.T) {
	t.Parallel()
	p := newPod(t, withNames(), newStepServer(t, answerer("end")))
	var over atomic.Bool
	p.server.passer.kept.Proxy = func(*http.Request) (*url.URL, error) {
		if !over.Swap(true) {
			panic(panics.Injected{})
		}
		return nil, nil
	}
	for _, want := range []string{"internal error\n", "end"} {
		if res, body := p.ask(t.Context(), http.MethodPost, "/a", strings.NewReader("x")); string(body) != want {
			t.Errorf("got %d, %q, want %q", res.StatusCode, body, want)
		}
		p.nothingLeft()
	}
}
