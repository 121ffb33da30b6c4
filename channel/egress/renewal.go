package egress

import (
	"net/http"
	"sync"
	"time"
)

// A load balancer such as kube-proxy chooses a pod once per connection, so a new pod gets work only from new connections. We therefore
// replace the connections to a URL, but slowly, because a busy server may accept only a few connections a second.
const (
	// renewLean and renewFull are how long a connection is used at least. TLS connections cost more to open.
	renewLean, renewFull = 5 * time.Second, 10 * time.Second
	// renewGap is the average time between two renewals at one server. renewBurst renewals at once fit into the smallest listen queues.
	renewGap, renewBurst = 250 * time.Millisecond, 4
	// renewPause is how long nothing is renewed after a connection was slow or refused.
	renewPause = time.Minute
)

// renewal paces the replacement of a pool's connections.
type renewal struct {
	mu     sync.Mutex
	last   time.Time                         // the scheduled time of the last renewal by our own HTTP client
	copies map[*http.Transport]transportCopy // keyed by the original
}

type transportCopy struct {
	*http.Transport
	made time.Time
}

// renews reports whether to close a reusable connection. Its age counts from its first answer, as it may have waited long to be accepted.
func (p *pool) renews(c *conn) bool {
	if !c.used || time.Since(c.answered) < renewLean {
		return false
	}
	r := &p.renewal
	r.mu.Lock()
	defer r.mu.Unlock()
	since := time.Since(r.last)
	if since < renewGap || !p.limiter.mayRenew(0) {
		return false
	}
	r.last = time.Now().Add(renewGap - min(since, renewBurst*renewGap))
	return true
}

// renewed returns the pool's copy of a transport. net/http has no limit on the age of a connection, so the whole copy is replaced.
func (p *pool) renewed(original *http.Transport) *http.Transport {
	r := &p.renewal
	r.mu.Lock()
	defer r.mu.Unlock()
	if t, ok := r.copies[original]; ok {
		if age := time.Since(t.made); age <= renewFull || !p.limiter.mayRenew(age) {
			return t.Transport
		}
		t.CloseIdleConnections()
	} else if r.copies == nil {
		r.copies = make(map[*http.Transport]transportCopy)
	}
	r.copies[original] = transportCopy{original.Clone(), time.Now()}
	return r.copies[original].Transport
}

func (r *renewal) closeIdle() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range r.copies {
		t.CloseIdleConnections()
	}
	r.copies = nil
}

// mayRenew reports whether the server can take new connections. To replace all at once, pass their age, and otherwise 0.
func (g *limiter) mayRenew(age time.Duration) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.overrun) > renewPause && (age == 0 || age > time.Duration(g.active)*renewGap)
}
