package egress

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
)

// standard holds the net/http transports for one set of CACerts.
type standard struct {
	once *http.Transport // opens a new connection for each request

	mu     sync.Mutex
	kept   *http.Transport      // reuses connections
	direct map[string]*standard // transports for calling pods directly, keyed by endpoint.tlsName
}

func (s *standard) clone() *standard {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &standard{kept: s.kept.Clone(), once: s.once.Clone()}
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
	if e.server == "" && !once {
		return e.pool.renewed(s.kept)
	}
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
