// Package natsstream reads and writes the user's own JetStream streams.
package natsstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"

	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/stream/internal/access"
)

const (
	requestTimeout = 10 * time.Second
	connectTimeout = 5 * time.Second // for each server
)

// noRoom matches JetStream's refusals for lack of room. A full stream has the same error code as a broken disk.
var noRoom = regexp.MustCompile(`^(maximum (messages|bytes)|resource limits exceeded|insufficient .*resources)`)

// Driver implements driver.Driver.
type Driver struct{}

// connection never reconnects, because deliveries may be lost meanwhile, and buffered writes could arrive after newer writes.
type connection struct {
	nc *nats.Conn
	js jetstream.JetStream
	// life ends when the connection does, or when the server denies something, which it does not tell the request itself.
	life context.Context
}

type dialer func(server string) (net.Conn, error)

func (d dialer) Dial(_, server string) (net.Conn, error) { return d(server) }

func connect(ctx context.Context, e *stream.Endpoint, a driver.Access) (*connection, error) {
	options, err := loginOptions(a.Secret)
	if err != nil {
		return nil, err
	}
	var dialErr error
	keep := func() bool { return true }
	dial := func(server string) (conn net.Conn, _ error) {
		limited, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		if conn, dialErr = access.Dial(limited, a, server); dialErr == nil {
			keep()
			keep = context.AfterFunc(ctx, func() { conn.Close() }) // nats.Connect takes no context
		}
		return conn, dialErr
	}
	life, end := context.WithCancelCause(context.Background())
	nc, err := nats.Connect(e.URL, append(options,
		nats.Name("sidestep "+e.Namespace+"/"+e.Name), nats.SetCustomDialer(dialer(dial)), nats.SkipHostLookup(), nats.NoReconnect(),
		nats.Timeout(connectTimeout), nats.FlusherTimeout(requestTimeout), nats.PingInterval(requestTimeout),
		nats.ClosedHandler(func(*nats.Conn) { end(nats.ErrConnectionClosed) }),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			if !errors.Is(err, nats.ErrBadHeaderMsg) { // such a message still arrives, without its headers
				end(err)
			}
		}))...)
	keep()
	if errors.Is(err, nats.ErrNoServers) {
		err = cmp.Or(dialErr, err)
	}
	if err != nil {
		end(err)
		return nil, explain(fmt.Errorf("connect to %s: %w", e.URL, err))
	}
	js, err := jetstream.New(nc)
	if err != nil {
		nc.Close()
		return nil, err
	}
	return &connection{nc, js, life}, nil
}

func loginOptions(secret access.Secret) (options []nats.Option, _ error) {
	if secret.HasTLS() {
		config, err := secret.TLS()
		if err != nil {
			return nil, err
		}
		options = append(options, nats.Secure(config))
	}
	switch creds := []byte(secret.Get("creds") + "\n"); {
	case len(creds) > 1:
		if _, err := nkeys.ParseDecoratedUserNKey(creds); err != nil {
			return nil, stream.Problemf(stream.SecretUnusable, "the Secret's creds: want a .creds file, with a user's JWT and seed")
		}
		options = append(options, nats.UserCredentialBytes(creds))
	case secret.Get("token") != "":
		options = append(options, nats.Token(secret.Get("token")))
	case secret.Get("user") != "" && secret.Get("password") != "":
		options = append(options, nats.UserInfo(secret.Get("user"), secret.Get("password")))
	case secret != nil && !secret.HasTLS():
		return nil, stream.Problemf(stream.SecretUnusable, "the Secret needs the keys user and password, or token, or creds, or certificates (ca.crt, user.crt, user.key)")
	}
	return options, nil
}

// call runs requests with a timeout, and ends them when the connection's life ends.
func (c *connection) call(ctx context.Context, requests func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	defer context.AfterFunc(c.life, cancel)()
	if err := requests(ctx); err != nil {
		return cmp.Or(context.Cause(c.life), err)
	}
	return nil
}

// explain turns an error into a *stream.Problem, if users can act on it.
func explain(err error) error {
	switch refusal, refused := errors.AsType[*jetstream.APIError](err); {
	case err == nil:
	case errors.Is(err, nats.ErrPermissionViolation):
		return stream.Problemf(stream.NotAuthorized, "the login needs another permission: %.400v", err)
	case errors.Is(err, nats.ErrAuthExpired), errors.Is(err, nats.ErrAuthRevoked), strings.Contains(strings.ToLower(err.Error()), nats.AUTHORIZATION_ERR):
		return stream.Problemf(stream.LoginFailed, "the server refuses the login: check user and password, token or creds in the Secret of spec.auth")
	case access.IsTLSRefusal(err), errors.Is(err, nats.ErrTLS), errors.Is(err, nats.ErrSecureConnWanted):
		return stream.Problemf(stream.LoginFailed, "check the URL, and the Secret's ca.crt and user.crt: %.400v", err)
	case errors.Is(err, nats.ErrNoResponders), errors.Is(err, jetstream.ErrJetStreamNotEnabled), errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount):
		return stream.Problemf(stream.Unreachable, "JetStream does not answer: check that the server and the account have it enabled")
	case refused && noRoom.MatchString(refusal.Description):
		return stream.Problemf(stream.StreamFull, "JetStream has no room (%.200s): raise the limit of the stream, account or server, or remove messages", refusal.Description)
	case refused:
		return fmt.Errorf("JetStream answers: %.400s (error %d)", refusal.Description, refusal.ErrorCode)
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the NATS server does not answer: %w", err)
	}
	return err
}
