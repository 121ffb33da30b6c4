package brokertest

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Shopify/toxiproxy/v2"
	"github.com/rs/zerolog"
	"go.uber.org/goleak"
)

// Proxy is an in-process toxiproxy between a client and a server. It can cut, slow down or disrupt their connections.
type Proxy struct {
	t       testing.TB
	address string
	to      string

	mu     sync.Mutex
	proxy  *toxiproxy.Proxy // nil between Cut and Mend
	toxics []toxic
}

// toxic is a fault that toxiproxy applies to one direction of a connection.
type toxic struct {
	Type       string           `json:"type"`
	Stream     string           `json:"stream"`
	Attributes map[string]int64 `json:"attributes"`
}

// silence keeps toxics from logging each connection to stderr.
var silence = sync.OnceFunc(func() { zerolog.SetGlobalLevel(zerolog.Disabled) })

// StartProxy starts a proxy on a free port that forwards to the given address.
func StartProxy(t testing.TB, to string) *Proxy {
	t.Helper()
	silence()
	p := &Proxy{t: t, to: to, address: FreeAddress(t)}
	if p.proxy = p.start(); p.proxy == nil {
		t.Fatalf("the proxy cannot listen on %s", p.address)
	}
	t.Cleanup(p.Cut)
	return p
}

func (p *Proxy) start() *toxiproxy.Proxy {
	s := toxiproxy.NewServer(toxiproxy.NewMetricsContainer(nil), zerolog.Nop())
	x := toxiproxy.NewProxy(s, "broker", p.address, p.to)
	for _, t := range p.toxics {
		p.poison(x, t)
	}
	if x.Start() != nil {
		return nil
	}
	return x
}

func (p *Proxy) poison(x *toxiproxy.Proxy, t toxic) {
	text, err := json.Marshal(t)
	if err == nil {
		_, err = x.Toxics.AddToxicJson(strings.NewReader(string(text)))
	}
	if err != nil {
		p.t.Errorf("toxic %s: %v", t.Type, err)
	}
}

// Address returns the address that the proxy listens at.
func (p *Proxy) Address() string { return p.address }

// Cut breaks all connections and lets no new ones through.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.proxy != nil {
		p.proxy.Stop()
		p.proxy = nil
	}
}

// Mend lets connections through again.
func (p *Proxy) Mend() {
	p.mu.Lock()
	defer p.mu.Unlock()
	// A process that was forked just before the cut keeps the port busy until it runs its program.
	for deadline := time.Now().Add(10 * time.Second); p.proxy == nil; {
		if time.Now().After(deadline) {
			p.t.Errorf("somebody took port %s of a proxy that was cut", p.address)
			return
		}
		if p.proxy = p.start(); p.proxy == nil {
			time.Sleep(10 * time.Millisecond)
		}
	}
}

// Poison applies a toxiproxy toxic in both directions to all current and future connections, until Clear. The kinds are:
//   - "latency" {latency, jitter: ms} and "bandwidth" {rate: kB/s}, which slow the traffic
//   - "slicer" {average_size, delay: µs}, which splits data into small pieces
//   - "timeout" {timeout: ms}, which blocks all data and then closes the connection
//   - "reset_peer" {timeout: ms}, which resets the connection as soon as data arrives
func (p *Proxy) Poison(kind string, attributes map[string]int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, stream := range []string{"upstream", "downstream"} {
		t := toxic{Type: kind, Stream: stream, Attributes: attributes}
		p.toxics = append(p.toxics, t)
		if p.proxy != nil {
			p.poison(p.proxy, t)
		}
	}
}

// Clear removes all toxics.
func (p *Proxy) Clear() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.toxics = nil
	if p.proxy != nil {
		p.proxy.Toxics.ResetToxics(context.Background())
	}
}

// Trouble describes a network fault for Poison.
type Trouble struct {
	Kind       string
	Attributes map[string]int64
	// Breaks is true if the fault breaks connections instead of slowing them.
	Breaks bool
}

// Troubles returns one trouble of each kind.
func Troubles() []Trouble {
	return []Trouble{
		{Kind: "latency", Attributes: map[string]int64{"latency": 40, "jitter": 20}},
		{Kind: "bandwidth", Attributes: map[string]int64{"rate": 20}},
		{Kind: "slicer", Attributes: map[string]int64{"average_size": 100, "delay": 3000}},
		{Kind: "reset_peer", Attributes: map[string]int64{"timeout": 0}, Breaks: true},
		{Kind: "timeout", Attributes: map[string]int64{"timeout": 300}, Breaks: true},
	}
}

// ProxyRuns returns options that make goleak ignore toxiproxy's goroutines: they leak when a
// connection is cut with data in flight.
func ProxyRuns() []goleak.Option {
	const module = "github.com/Shopify/toxiproxy/v2"
	return []goleak.Option{
		goleak.IgnoreAnyFunction(module + ".(*ToxicLink).read"),
		goleak.IgnoreAnyFunction(module + "/toxics.(*ToxicStub).Run"),
	}
}
