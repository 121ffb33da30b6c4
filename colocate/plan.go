package colocate

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/colocate/wire"
)

// plan records which steps of a Chain can run together, and in which pods. It is valid for one generation of the index.
type plan struct {
	of         *Pods
	generation uint64
	timeout    time.Duration // for steps without a timeout of their own
	calls      []call        // the chain's steps, up to the first that matches no Service
	chooses    bool          // whether the answers select the later steps among Chain.Followers
	runs       []run         // sorted longest first
	alone      atomic.Int32  // consecutive requests in which only one step ran in the pod
	skipped    atomic.Uint32 // counts calls of leavesPod since alone reached its limit
	maxSteps   atomic.Int32  // number of steps that fit in a slip; 0 until a slip is too large
}

// call is a step as it is called within a pod.
type call struct {
	step    *channel.Subscription
	service string
	wire    wire.Step // Port is unset, because it depends on the pod
	key     wire.KeyStep
}

// run is a group of steps that can run in one pod, and the pods that host them all. The steps are a prefix of the chain, or its
// first step and some of its Followers.
type run struct {
	calls []call
	set   *set
	// holders has, for each call, the pods that can take over if a sidecar returns the event before that call.
	holders  []*set
	keys     []string // keys[n-1] is the signer's cache key for a slip of n steps
	keySteps string   // the calls, encoded for wire.KeysHeader
}

// Holds implements channel.PodPlanner.
func (p *Pods) Holds(c *channel.Chain, attemptTimeout time.Duration) bool {
	l := p.plan(c, attemptTimeout)
	return len(l.runs) > 0 && len(l.runs[0].calls) > 1
}

// plan returns the chain's cached plan, or builds a new one.
func (p *Pods) plan(c *channel.Chain, timeout time.Duration) *plan {
	x := p.index.Load()
	if l, ok := c.Memo.Load().(*plan); ok && l.of == p && l.generation == x.generation && l.timeout == timeout {
		return l
	}
	l := &plan{of: p, generation: x.generation, timeout: timeout}
	l.resolve(x, c)
	if len(l.calls) > 0 {
		p.wakeOnDemand(x, l)
		l.findRuns(x)
	}
	c.Memo.Store(l)
	return l
}

// findRuns fills l.runs with the distinct groups of the chain's steps that the pods host.
func (l *plan) findRuns(x *index) {
	known := map[string]bool{}
	for _, d := range x.holders[l.calls[0].service] {
		calls := l.in(d)
		services := servicesOf(calls)
		key := strings.Join(services, "\n")
		if known[key] {
			continue
		}
		known[key] = true
		r := run{calls: calls, set: l.of.set(services)}
		number := strconv.FormatUint(l.of.plans.Add(1), 36)
		for n := range calls {
			r.keySteps += calls[n].key.String()
			r.keys = append(r.keys, number+"/"+strconv.Itoa(n+1))
			s := r.set
			if n > 0 && len(*s.holders.Load()) < 2 { // another pod may have this step, but not the earlier steps
				s = l.of.set(services[n : n+1])
			}
			r.holders = append(r.holders, s)
		}
		l.runs = append(l.runs, r)
	}
	slices.SortStableFunc(l.runs, func(a, b run) int { return len(b.calls) - len(a.calls) })
}

// in returns the calls that can be made in a pod.
func (l *plan) in(d *pod) (calls []call) {
	for i := range l.calls {
		if _, ok := d.ports[l.calls[i].service]; ok {
			calls = append(calls, l.calls[i])
		} else if i == 0 || !l.chooses {
			break
		}
	}
	return calls[:min(len(calls), wire.MaxSteps)]
}

func servicesOf(calls []call) []string {
	services := make([]string, len(calls))
	for i := range calls {
		services[i] = calls[i].service
	}
	return services
}

// resolve fills l.calls by matching the chain's steps and Followers to Services. It stops at the first step without a match.
func (l *plan) resolve(x *index, c *channel.Chain) {
	for _, s := range c.Steps {
		resolved, ok := l.call(x, c.StepOf(s))
		if !ok {
			return
		}
		l.calls = append(l.calls, resolved)
	}
	l.chooses = len(c.Followers) > 0
	for _, f := range c.Followers {
		if resolved, ok := l.call(x, c.StepOf(f.Step)); ok && f.Step != c.Steps[0] {
			resolved.wire.If = f.If
			l.calls = append(l.calls, resolved)
		}
	}
}

// call finds the service of a step. It returns false if there is none.
func (l *plan) call(x *index, s *flow.Step) (call, bool) {
	u, err := url.Parse(s.Subscriber.URL)
	if err != nil {
		return call{}, false
	}
	host, path := hostOf(u), u.RequestURI()
	service := x.hosts[host]
	if service == "" && host != "" {
		var step string
		step, path = within(u)
		service = x.hosts[host+"/"+step]
	}
	w := wire.Step{
		UID: s.UID, Path: path, Host: u.Host, Namespace: s.Namespace, Timeout: s.Policy.Timeout,
		Reference: s.Subscriber.Reference, Format: s.Policy.Format, TLS: u.Scheme == "https",
	}
	if w.TLS && service != "" {
		service = withTLS(service)
	}
	if w.Timeout == 0 {
		w.Timeout = l.timeout
	}
	if u.User != nil {
		password, _ := u.User.Password()
		w.Authorization = "Basic " + base64.StdEncoding.EncodeToString([]byte(u.User.Username()+":"+password))
	}
	key := wire.KeyStep{Identity: s.Identity(), Exit: s.Exit()}
	if s.Subscriber.NoKey {
		key.Identity = ""
	}
	return call{s.Subscription, service, w, key}, service != "" && w.Timeout <= wire.MaxTimeout
}

// slip builds the routing slip for calls in pod d, including any tokens that the steps need. Tokens outlive a cached slip.
func (l *plan) slip(ctx context.Context, d *pod, uid string, calls []call) (*wire.Slip, error) {
	s := &wire.Slip{Pod: uid, Namespace: d.Namespace, Steps: make([]wire.Step, len(calls)), Choose: l.chooses}
	for i := range calls {
		s.Steps[i] = calls[i].wire
		s.Steps[i].Port = d.ports[calls[i].service]
		t := calls[i].step.Subscriber
		if l.of.token == nil || t.Audience == "" || t.Identity == "" || s.Steps[i].Authorization != "" {
			continue // the same condition as in egress.Client
		}
		token, err := l.of.token(ctx, t.Identity, t.Audience)
		if err != nil {
			return nil, fmt.Errorf("%w for %s: %w", errToken, t.Identity, err)
		}
		s.Steps[i].Authorization = "Bearer " + token
	}
	if l.chooses {
		return s, nil // each answer goes to the Broker
	}
	last := calls[len(calls)-1].step
	s.Discard = last.Reply == nil
	s.Entering = last.Reply != nil && last.Reply.Channel == "" // the last step's input may become a dead letter
	return s, nil
}

// errToken means that a step's token is currently unavailable.
var errToken = errors.New("no token")

// header returns the signed slip for the first n steps of r, from the signer's cache if possible. With wantsAnswer, the sidecar
// returns the last answer even if that step has no reply destination.
func (l *plan) header(ctx context.Context, d *pod, uid string, r *run, n int, wantsAnswer bool) (header string, err error) {
	key := wire.Key{Pod: uid, Chain: r.keys[n-1]}
	if wantsAnswer {
		key.Chain += "/answer"
	}
	var failed error
	header, err = l.of.signer.Load().Header(key, func() *wire.Slip {
		s, err := l.slip(ctx, d, uid, r.calls[:n])
		if err != nil {
			failed = err
			return new(wire.Slip) // an empty slip, which Sign refuses
		}
		s.Discard = s.Discard && !wantsAnswer
		return s
	})
	return header, cmp.Or(failed, err)
}

// timeoutOf returns the longest time that calls can take in total, given that no call starts after budget is used up.
func timeoutOf(calls []call, budget time.Duration) time.Duration {
	var sum, longest time.Duration
	for i := range calls {
		sum += calls[i].wire.Timeout
		longest = max(longest, calls[i].wire.Timeout)
	}
	return min(sum, budget+longest, wire.MaxTimeout)
}

// A single step is faster when called directly. So after aloneRuns consecutive requests that ran only one step, only one event in
// tryAgain still goes through the sidecar.
const (
	aloneRuns = 16
	tryAgain  = 64
)

// leavesPod reports whether to call the first step directly, because its recent answers all went to steps outside the pod.
func (l *plan) leavesPod() bool {
	return l.chooses && l.alone.Load() >= aloneRuns && l.skipped.Add(1)%tryAgain != 0
}

// learn records how many steps ran in a request, for leavesPod.
func (l *plan) learn(ran int) {
	switch {
	case !l.chooses:
	case ran > 1:
		l.alone.Store(0)
	case l.alone.Load() < aloneRuns:
		l.alone.Add(1)
	}
}

// fit returns how many of n steps fit into one slip, as far as is known.
func (l *plan) fit(n int) int {
	if maxSteps := int(l.maxSteps.Load()); maxSteps > 0 {
		return min(n, maxSteps)
	}
	return n
}
