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
	// certificatesPoll is how often the folder is looked at; a kubelet takes a minute or two
	// to renew a volume.
	certificatesPoll = 5 * time.Second
	// membersHear is more than the time until all members know of a change that one of them has seen.
	// A member that does not know by then is cut off.
	membersHear = 10 * time.Minute
	// handshakeTimeout limits the TLS handshake, in seconds: processors may be busy.
	handshakeTimeout = 10
)

// security is how clients and members of a store are talked to. Both kinds of connections
// are served on one port until all clients and members know TLS:
//
//	              clients                 members
//	no "required"  with TLS or without     without: it is unknown which members know TLS
//	"required"     with TLS                new connections with TLS, and older
//	                                       connections after membersHear, too
//
// A nil *security is without TLS.
type security struct {
	certificates *certificates
	// options are the server's options at its start, which it has changed since.
	options *server.Options
	members int // with this one
	log     *slog.Logger
	// Without TLS nobody is let in: clients, members.
	clientsSecured, membersSecured atomic.Bool
	poll, hear                     time.Duration
}

// secure adds the check of clients and the TLS settings to the options.
func (c *Config) secure(o *server.Options, admits func() bool) (*security, error) {
	clients := &authenticator{user: o.Username, password: o.Password, secured: func() bool { return false }, admits: admits, log: c.Logger}
	o.CustomClientAuthentication = clients
	if c.Certificates == "" {
		return nil, nil // no certificates, no TLS
	}
	s := &security{
		certificates: &certificates{folder: c.Certificates}, members: len(c.Peers), log: c.Logger,
		poll: certificatesPoll, hear: membersHear,
	}
	if c.pace != 0 {
		s.poll, s.hear = c.pace, 200*c.pace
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

// follow applies changes in the folder until ctx ends.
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
		settled := required && time.Since(changed) >= s.hear
		if was := s.membersSecured.Load(); !is && (was || !settled) {
			continue
		}
		if err := s.apply(of, required, settled); err != nil {
			s.log.Error("certificates cannot be used; trying again when they change", "error", err)
		}
	}
}

// apply makes the server use the certificates that there are now.
func (s *security) apply(of *server.Server, required, settled bool) error {
	wasRequired := s.clientsSecured.Swap(required)
	wasSettled := s.membersSecured.Load()
	s.membersSecured.Store(required && (settled || s.membersSecured.Load()))
	s.log.Info("certificates have changed", "required", required)
	if !required && !s.options.AllowNonTLS {
		s.log.Warn("clients without TLS are served once the store is started again")
	}
	if wasRequired == required && wasSettled == s.membersSecured.Load() {
		return nil // the new ones are shown without more
	}
	next := s.options.Clone() // connected clients reconnect at once
	if s.members > 1 {
		next.Cluster.TLSConfig = s.certificates.forMembers()
	}
	if s.membersSecured.Load() {
		for _, u := range next.Routes {
			u.Path = "/" // a changed URL makes the server reconnect to that member
		}
	}
	if err := of.ReloadOptions(next); err != nil {
		return fmt.Errorf("load options again: %w", err)
	}
	return tellRoom(of, s.members)
}
