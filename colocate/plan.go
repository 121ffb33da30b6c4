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

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/colocate/wire"
)

// plan records which pods can run which steps of a Chain in a single request. It is rebuilt when the usable pods change.
type plan struct {
	of         *Pods
	generation uint64
	timeout    time.Duration // for steps without a timeout of their own
	calls      []call        // the chain's steps, up to the first that matches no Service
	chooses    bool          // whether each step's response selects the next step, as with a Broker's Triggers
	runs       []run         // sorted longest first
	standIn    *pod          // the Knative Service that runs the first step along with others, if any; may be unusable
	alone      atomic.Int32  // consecutive requests in which only one step ran in the pod
	skipped    atomic.Uint32 // events since plan.alone reached aloneRuns; used to retry the sidecar now and then
	maxSteps   atomic.Int32  // number of steps that fit in a routing slip; 0 until a slip has turned out too large
}

// call describes how a sidecar calls one step.
type call struct {
	step    *flow.Subscription
	service string
	wire    wire.Step // Port is unset, because it depends on the pod
	key     wire.KeyStep
	origin  egress.Origin
}

// run is a list of steps that can go into one request to a sidecar, together with the pods that host them all. For a Sequence, the list is
// the chain's first few steps. For a Broker, it is the first step plus the Triggers in the same pod that an answer might match.
type run struct {
	calls []call
	set   *set
	// holders[i] is the set of pods in which an event can continue, if step calls[i] is too busy in the current pod.
	holders   []*set
	keys      []string // keys[n-1] finds the cached, signed routing slip of the first n calls
	httpLinks bool     // whether a step needs wire.Handshake.HTTPLinks
	keySteps  string   // the calls, encoded for wire.KeysHeader
}

// Holds reports whether some pod may be able to run the first steps of c. It implements channel.PodPlanner.
func (p *Pods) Holds(c *flow.Chain, attemptTimeout time.Duration) bool {
	l := p.plan(c, attemptTimeout)
	return l.standIn != nil || len(l.runs) > 0 && len(l.runs[0].calls) > 1
}

// plan returns the chain's cached plan, or builds a new one.
func (p *Pods) plan(c *flow.Chain, timeout time.Duration) *plan {
	x := p.index.Load()
	if l, ok := c.Memo.Load().(*plan); ok && l.of == p && l.generation == x.generation && l.timeout == timeout {
		return l
	}
	l := &plan{of: p, generation: x.generation, timeout: timeout}
	l.resolve(x, c)
	if len(l.calls) > 0 {
		p.wakeOnDemand(x, l)
		l.findRuns(x)
		for _, d := range slices.Concat(x.holders[l.calls[0].service], x.sleeping[l.calls[0].service]) {
			if d.StandIn {
				l.standIn = d
			}
		}
	}
	c.Memo.Store(l)
	return l
}

// findRuns fills l.runs. It groups the pods that host the chain's first step by which of the later steps they can also run.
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
			r.httpLinks = r.httpLinks || calls[n].wire.HTTPLink
			r.keySteps += calls[n].key.String()
			r.keys = append(r.keys, number+"/"+strconv.Itoa(n+1))
			s := r.set
			if n > 0 && len(*s.holders.Load()) < 2 { // no second pod has all the steps, so let any pod with this step take over
				s = l.of.set(services[n : n+1])
			}
			r.holders = append(r.holders, s)
		}
		l.runs = append(l.runs, r)
	}
	slices.SortStableFunc(l.runs, func(a, b run) int { return len(b.calls) - len(a.calls) })
}

// in returns the plan's steps that pod d can run. A Sequence cannot skip a step, so its list ends at the first step that d does not host.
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

// resolve fills l.calls with the steps that sidecars can call. The steps in c.Steps run in order, so the list ends at the first that cannot
// be called. c.Followers are the Triggers that an answer may match afterwards. They are independent, so any of them can be left out.
func (l *plan) resolve(x *index, c *flow.Chain) {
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

// call describes how a sidecar calls step s. It returns false if s matches no Service, or its timeout is too long.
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
	w.HTTPLink = w.Reference && s.Subscriber.HTTPLink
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
	return call{s.Subscription, service, w, key, s.Subscriber.Origin()}, service != "" && w.Timeout <= wire.MaxTimeout
}

// slip builds the routing slip, which tells pod d's sidecar which steps to call. The slip contains the steps' bearer tokens. Caching it is
// safe, because the cache entry expires before the tokens do.
func (l *plan) slip(ctx context.Context, d *pod, uid string, calls []call) (*wire.Slip, error) {
	s := &wire.Slip{Pod: uid, Namespace: d.Namespace, Steps: make([]wire.Step, len(calls)), Choose: l.chooses}
	for i := range calls {
		s.Steps[i] = calls[i].wire
		s.Steps[i].Port = d.ports[calls[i].service]
		t := calls[i].step.Subscriber
		if l.of.token == nil || t.Audience == "" || t.Identity == "" || s.Steps[i].Authorization != "" {
			continue // this step gets no token; keep the condition in sync with egress.Client
		}
		token, err := l.of.token(ctx, t.Identity, t.Audience)
		if err != nil {
			return nil, fmt.Errorf("%w for %s: %w", errToken, t.Identity, err)
		}
		s.Steps[i].Authorization = "Bearer " + token
	}
	if l.chooses {
		return s, nil // leave Discard and Entering unset, because every response goes back to the Broker
	}
	last := calls[len(calls)-1].step
	s.Discard = last.Reply == nil
	s.Entering = last.Reply != nil && last.Reply.Channel == "" // ask for the last step's input, which a dead letter may need
	return s, nil
}

// errToken means that a step's token is currently unavailable.
var errToken = errors.New("no token")

// header returns the signed routing slip for r.calls[:n], from the cache if possible. If the last step has no reply destination, the slip
// tells the sidecar to discard its answer, unless wantsAnswer is set.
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
			return new(wire.Slip) // make signing fail with an empty slip; the variable "failed" has the real error
		}
		s.Discard = s.Discard && !wantsAnswer
		return s
	})
	return header, cmp.Or(failed, err)
}

// timeoutOf returns how long the calls can take in the worst case. The sidecar starts no new call once it has run for the given budget
// (wire.Limits.Budget). But the call in progress may still take its full timeout.
func timeoutOf(calls []call, budget time.Duration) time.Duration {
	var sum, longest time.Duration
	for i := range calls {
		sum += calls[i].wire.Timeout
		longest = max(longest, calls[i].wire.Timeout)
	}
	return min(sum, budget+longest, wire.MaxTimeout)
}

// With a Broker's Triggers, we cannot know in advance how many steps a sidecar will run. If it runs only one, a direct call is faster.
// aloneRuns is the number of one-step requests in a row after which we bypass the sidecar. To notice when chains get longer again, we still
// send it a fraction of the events: 1/tryAgain.
const (
	aloneRuns = 16
	tryAgain  = 64
)

// leavesPod reports whether this event should bypass the sidecar, because recent events ran only one step in the pod.
func (l *plan) leavesPod() bool {
	return l.chooses && l.standIn == nil && l.alone.Load() >= aloneRuns && l.skipped.Add(1)%tryAgain != 0
}

// learn counts the consecutive requests in which the sidecar ran only one step. See aloneRuns.
func (l *plan) learn(ran int) {
	switch {
	case !l.chooses:
	case ran > 1:
		l.alone.Store(0)
	case l.alone.Load() < aloneRuns:
		l.alone.Add(1)
	}
}

// fit caps n at the number of steps that fit in one routing slip. There is no cap until some slip has exceeded the size limit.
func (l *plan) fit(n int) int {
	if maxSteps := int(l.maxSteps.Load()); maxSteps > 0 {
		return min(n, maxSteps)
	}
	return n
}
