package sidecar

import (
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// defaultTimeout limits an attempt if the routing slip gives no timeout for the step.
const defaultTimeout = 10 * time.Minute

// stepDialTimeout is the timeout for checking whether a step accepts connections.
const stepDialTimeout = 250 * time.Millisecond

// Sidecar runs chains in its pod. Create it with New, and serve it with a Server. It is safe for concurrent use.
type Sidecar struct {
	Config
	client   *egress.Client
	verifier *wire.Verifier[*slip]
	spool    *spool
	links    links
	memory   *budget.Budget
	steps    []*step // in the order of Config.Allow
	byName   map[string]*step
	dialer   net.Dialer
	chains   atomic.Int64
	next     atomic.Uint64 // counter for chain ids
	draining atomic.Bool
	trusting atomic.Bool // whether at least one key is trusted
	counts   counts

	limitedSlots int           // the sum of Config.Concurrency
	timesFull    atomic.Uint64 // see countIfFull
}

// slip is a verified routing slip (the signed list of steps to run), with each step resolved to a local address.
type slip struct {
	*wire.Slip
	calls     []call
	reference bool // whether any step takes payloads by reference
}

// call holds everything that is needed to call one step of a routing slip.
type call struct {
	*wire.Step
	step    *step
	target  egress.Target
	extra   []event.Attribute
	timeout time.Duration
	links   string // base URL of the payload links that the step gets; "" if it gets file URLs
}

// New returns a Sidecar that refuses all routing slips until Trust is called. The caller must Close it.
func New(c Config) (*Sidecar, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	s := &Sidecar{Config: c.withDefaults()}
	s.memory = budget.New(s.Memory)
	for _, p := range s.Allow {
		limit := min(s.MaxInFlight, cmp.Or(s.Concurrency[p.Number], s.MaxInFlight))
		s.limitedSlots += s.Concurrency[p.Number]
		s.steps = append(s.steps, newStep(p, strconv.Itoa(int(p.Number)), limit))
	}
	s.byName, s.dialer.Timeout = make(map[string]*step, len(s.Names)), stepDialTimeout
	for name, port := range s.Names {
		s.byName[name] = s.step(port)
	}
	var err error
	if s.spool, err = openSpool(&s.Config); err != nil {
		return nil, err
	}
	s.client = egress.New(egress.Config{
		Payloads:            s.spool,
		OversizedReplyBytes: int(min(s.Memory, math.MaxInt)),
		MaxConnsPerHost:     s.MaxInFlight,
		Proxy:               func(*http.Request) (*url.URL, error) { return nil, nil },
		Dial:                s.dialStep,
		TLS:                 stepTLS,
	})
	s.verifier = wire.NewVerifier(s.Pod, s.Namespace, s.prepare)
	return s, nil
}

// Close frees the Sidecar's resources. No request may be in flight.
func (s *Sidecar) Close() {
	s.client.Close()
	s.links.close()
	s.spool.close()
}

// Trust replaces the public keys that verify routing slips.
func (s *Sidecar) Trust(keys []ed25519.PublicKey) error {
	if err := s.verifier.Trust(keys); err != nil {
		return err
	}
	s.trusting.Store(len(keys) > 0)
	return nil
}

// Drain refuses new chains. Running chains stop before their next step, and return their event to the dispatcher.
func (s *Sidecar) Drain() { s.draining.Store(true) }

// Chains returns the number of chains in flight.
func (s *Sidecar) Chains() int { return int(s.chains.Load()) }

// errPort means that a routing slip names a port that is not in Config.Allow.
var errPort = errors.New("a port that is not allowed here")

// prepare resolves a routing slip's steps to local targets. It is called once for each slip with a valid signature.
func (s *Sidecar) prepare(w *wire.Slip) (*slip, error) {
	p := &slip{Slip: w, calls: make([]call, len(w.Steps))}
	for i := range w.Steps {
		ws := &w.Steps[i]
		st := s.step(ws.Port)
		if st == nil {
			return nil, fmt.Errorf("step %d: %w: %d", i, errPort, ws.Port)
		}
		c := call{
			Step: ws, step: st, timeout: ws.Timeout,
			target: egress.Target{URL: "http://" + st.address + ws.Path, Host: ws.Host},
		}
		if ws.TLS {
			c.target.URL = urlWithTLS(ws.Host, ws.Port, ws.Path)
		}
		if ws.HTTPLink && s.Claims != "" {
			var err error
			if c.links, err = s.links.serve(s.spool); err != nil {
				return nil, err
			}
		}
		if ws.Authorization != "" {
			c.extra = []event.Attribute{{Name: "authorization", Value: ws.Authorization}}
		}
		if c.timeout == 0 {
			c.timeout = defaultTimeout
		}
		p.calls[i], p.reference = c, p.reference || ws.Reference
	}
	return p, nil
}

func (s *Sidecar) step(port uint16) *step {
	for i, p := range s.Allow {
		if p.Number == port {
			return s.steps[i]
		}
	}
	return nil
}

func (s *Sidecar) handshake() *wire.Handshake {
	h := &wire.Handshake{
		Pod: s.Pod, Namespace: s.Namespace, MinVersion: wire.MinVersion, Version: wire.Version,
		Claims: s.Claims != "", Chooses: true, Carries: true, Orders: true, HTTPLinks: true, Inline: s.Inline, MaxEventBytes: s.MaxEventBytes,
	}
	for _, p := range s.Allow {
		h.Ports = append(h.Ports, p.Number)
	}
	if s.Claims == "" {
		inMemory := budget.Replies{Budget: s.memory}
		h.MaxEventBytes = min(s.MaxEventBytes, max(int64(s.Inline), inMemory.Most()))
		h.Inline = int(h.MaxEventBytes)
	}
	return h
}
