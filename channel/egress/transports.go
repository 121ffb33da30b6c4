package egress

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"
)

// A load balancer such as kube-proxy chooses a pod once per connection, so a new pod gets work only from new connections. We therefore
// replace connections at these intervals. TLS connections cost more to open, and are replaced less often.
const (
	renewLean = 5 * time.Second
	renewFull = 10 * time.Second
)

// standard holds the net/http transports for one set of CACerts.
type standard struct {
	once *http.Transport // opens a new connection for each request

	mu     sync.Mutex
	kept   *http.Transport      // reuses connections
	made   time.Time            // when the transport "kept" was created
	direct map[string]*standard // transports for calling pods directly, keyed by endpoint.tlsName
}

func (s *standard) clone() *standard {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &standard{kept: s.kept.Clone(), once: s.once.Clone(), made: time.Now()}
}

func (s *standard) closeIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kept.CloseIdleConnections()
	for _, d := range s.direct {
		d.closeIdle()
	}
}

// transport returns the transport for a request to e.
func (e *endpoint) transport(once bool) *http.Transport {
	s := e.standard
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.server != "" {
		if s.direct == nil {
			s.direct = make(map[string]*standard)
		}
		if s.direct[e.tlsName] == nil {
			s.direct[e.tlsName] = &standard{kept: toServers(s.kept, e.tlsName), once: toServers(s.once, e.tlsName)}
		}
		s = s.direct[e.tlsName]
	} else if time.Since(s.made) > renewFull { // net/http has no limit on the age of a connection, so replace the whole transport
		s.kept.CloseIdleConnections()
		s.kept, s.made = s.kept.Clone(), time.Now()
	}
	if once {
		return s.once
	}
	return s.kept
}

// toServers returns a copy of t for dialing pods directly by address. It verifies their certificates against the given host name.
func toServers(t *http.Transport, name string) *http.Transport {
	t, dial := t.Clone(), t.DialContext
	t.Proxy, t.TLSClientConfig = nil, cmp.Or(t.TLSClientConfig, new(tls.Config))
	t.TLSClientConfig.ServerName = cmp.Or(t.TLSClientConfig.ServerName, name)
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, directDial)
		defer cancel()
		return dial(ctx, network, address)
	}
	return t
}
