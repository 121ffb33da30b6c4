package store

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

const (
	// certificatesPoll is how often the certificate files are reread. A kubelet takes a minute or two to update a mounted Secret.
	certificatesPoll = 5 * time.Second
	// membersGrace is how long existing plaintext connections between servers survive after TLS becomes required. It gives the peers time
	// to see the new setting.
	membersGrace = 10 * time.Minute
	// handshakeTimeout is the TLS handshake timeout in seconds. It is generous because the CPUs may be busy.
	handshakeTimeout = 10
)

// security manages TLS for a store's clients and members. Until ModeFile contains "required", one port serves both TLS and plain
// connections:
//
//	              clients                 members
//	no "required"  with TLS or without     without: it is unknown which members know TLS
//	"required"     with TLS                new connections with TLS, and older
//	                                       connections after membersGrace, too
//
// A nil *security means that TLS is disabled.
type security struct {
	certificates *certificates
	// options is a copy of the server's initial options. The server modifies the original.
	options *server.Options
	members int // number of members, including this one
	log     *slog.Logger
	// clientsSecured and membersSecured are true once TLS is required of clients and of members, respectively.
	clientsSecured, membersSecured atomic.Bool
	poll, grace                    time.Duration
}

// secure adds client authentication and the TLS settings to the server options.
func (c *Config) secure(o *server.Options, admits func() bool) (*security, error) {
	clients := &authenticator{user: o.Username, password: o.Password, secured: func() bool { return false }, admits: admits, log: c.Logger}
	o.CustomClientAuthentication = clients
	if c.Certificates == "" {
		return nil, nil
	}
	s := &security{
		certificates: &certificates{folder: c.Certificates}, members: len(c.Peers), log: c.Logger,
		poll: certificatesPoll, grace: membersGrace,
	}
	if c.pace != 0 {
		s.poll, s.grace = c.pace, 200*c.pace
	}
	if _, err := s.certificates.load(); err != nil {
		return nil, err
	}
	required := s.certificates.now.Load().required
	s.clientsSecured.Store(required)
	s.membersSecured.Store(required)
	o.TLSConfig, o.TLSTimeout, o.AllowNonTLS = s.certificates.forClients(), handshakeTimeout, !required
	clients.secured = s.clientsSecured.Load
	if s.members > 1 {
		o.CustomRouterAuthentication = &authenticator{user: o.Username, password: o.Password, secured: s.membersSecured.Load, log: c.Logger}
		o.Cluster.TLSConfig, o.Cluster.TLSTimeout = s.certificates.forMembers(), handshakeTimeout
	}
	s.options = o.Clone()
	return s, nil
}

// follow watches the certificate files and applies their changes until ctx is done.
func (s *security) follow(ctx context.Context, of *server.Server) {
	if s == nil {
		<-ctx.Done()
		return
	}
	tick := time.NewTicker(s.poll)
	defer tick.Stop()
	changed := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		is, err := s.certificates.load()
		if err != nil {
			s.log.Error("certificates cannot be used; going on with those from before", "error", err)
			continue
		}
		if is {
			changed = time.Now()
		}
		required := s.certificates.now.Load().required
		settled := required && time.Since(changed) >= s.grace
		if was := s.membersSecured.Load(); !is && (was || !settled) {
			continue
		}
		if err := s.apply(of, required, settled); err != nil {
			s.log.Error("certificates cannot be used; trying again when they change", "error", err)
		}
	}
}

// apply updates the server's TLS requirements, reloading its options if they have changed.
func (s *security) apply(of *server.Server, required, settled bool) error {
	wasRequired := s.clientsSecured.Swap(required)
	wasSettled := s.membersSecured.Load()
	s.membersSecured.Store(required && (settled || s.membersSecured.Load()))
	s.log.Info("certificates have changed", "required", required)
	if !required && !s.options.AllowNonTLS {
		s.log.Warn("clients without TLS are served once the store is started again")
	}
	if wasRequired == required && wasSettled == s.membersSecured.Load() {
		return nil // new certificates take effect without a reload
	}
	next := s.options.Clone() // Reload the options. That disconnects the clients, but they reconnect immediately.
	if s.members > 1 {
		next.Cluster.TLSConfig = s.certificates.forMembers()
	}
	if s.membersSecured.Load() {
		for _, u := range next.Routes {
			u.Path = "/" // Change the URL, which forces the server to reconnect to that peer, now with TLS.
		}
	}
	if err := of.ReloadOptions(next); err != nil {
		return fmt.Errorf("load options again: %w", err)
	}
	return setAccountLimit(of, s.members)
}
