package store

import (
	"crypto/subtle"
	"log/slog"

	"github.com/nats-io/nats-server/v2/server"
)

// authenticator admits clients that present the password, over TLS if that is required. When the server reloads its options, it
// also uses the authenticator to recheck all connected clients.
type authenticator struct {
	user, password string
	// secured reports whether TLS is required.
	secured func() bool
	// admits, if set, decides whether to accept an authenticated client. It may block.
	admits func() bool
	log    *slog.Logger
}

func (g *authenticator) Check(c server.ClientAuthentication) bool {
	shown := c.GetOpts()
	if subtle.ConstantTimeCompare([]byte(shown.Username), []byte(g.user))&
		subtle.ConstantTimeCompare([]byte(shown.Password), []byte(g.password)) != 1 {
		return false
	}
	if inProcess(c) {
		return true
	}
	if c.GetTLSConnectionState() == nil && g.secured() {
		g.log.Info("a connection without TLS is ended: it has to be made anew with it",
			"address", c.RemoteAddress(), "member", c.Kind() == server.ROUTER)
		return false
	}
	return g.admits == nil || g.admits()
}

func inProcess(c server.ClientAuthentication) bool {
	address := c.RemoteAddress()
	return address != nil && address.Network() == "pipe"
}
