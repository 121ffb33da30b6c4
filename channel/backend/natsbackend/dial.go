package natsbackend

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/base/textfile"
)

// dialer opens connections for the client library. It does the TLS handshake itself, so that the wire wrapper sees unencrypted
// bytes. The library calls it from one goroutine at a time, with the library's lock held.
type dialer struct {
	config *Config
	ctx    context.Context // canceled when the Backend is closed
	// conn is the client connection that the dialer serves, once it exists.
	conn    atomic.Pointer[nats.Conn]
	records bool // whether the connection carries records
	mute    int  // dial attempts that have timed out since the last successful one
	// name is the last host name dialed. It is used to verify the certificates of servers that the cluster advertises only by IP.
	name string
}

// InProcessConn implements nats.InProcessConnProvider.
func (d *dialer) InProcessConn() (net.Conn, error) {
	c, err := d.config.Server.InProcessConn()
	if err != nil {
		return nil, err
	}
	return &wire{Conn: newSendBuffer(c), records: d.records}, nil
}

// SkipTLSHandshake tells the client library to skip the TLS handshake, because Dial has already done it.
func (d *dialer) SkipTLSHandshake() bool { return true }

// Dial implements nats.CustomDialer.
func (d *dialer) Dial(network, address string) (net.Conn, error) {
	if err := d.renewKey(); err != nil {
		return nil, err
	}
	limit := d.timeout()
	conn, err := d.open(network, address, true, limit)
	if errors.Is(err, errNotSecured) && d.config.Plain != nil && d.config.Plain() {
		conn, err = d.open(network, address, false, limit)
	}
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		d.mute++
	}
	if err != nil {
		return nil, err // avoid returning a nil *wire in a non-nil interface
	}
	d.mute = 0
	conn.stuckAfter = stuckAfter
	return conn, nil
}

// firstAttempt is the timeout of the first reconnect attempt. It is short because a restarted server's old address may silently
// drop packets. The timeout doubles after each unanswered attempt, to allow for distant servers.
const firstAttempt = time.Second

// stuckAfter is the write timeout. The engine retries a publish for only 8 s (engine.PublishHorizon), so a stuck write must fail sooner.
const stuckAfter = 5 * time.Second

// timeout returns the time limit of the next attempt.
func (d *dialer) timeout() time.Duration {
	if d.conn.Load() == nil {
		return d.config.RequestTimeout // allow the full timeout, because the library does not retry the initial connect
	}
	return sleep.Doubled(firstAttempt, d.mute, d.config.RequestTimeout)
}

// errNotSecured means that TLS was wanted but could not be established.
var errNotSecured = errors.New("no TLS")

// open dials one connection. If secured is false, it uses TLS only if the server requires it.
func (d *dialer) open(network, address string, secured bool, limit time.Duration) (*wire, error) {
	ctx, cancel := context.WithTimeout(d.ctx, limit)
	defer cancel()
	var n net.Dialer
	conn, err := n.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		// Discard unsent bytes on close. The kernel would otherwise send them when a cut network heals, and so store an old event after
		// the newer events that went through the next connection.
		_ = tcp.SetLinger(0)
	}
	deadline, _ := ctx.Deadline()
	if err = conn.SetDeadline(deadline); err == nil {
		var w *wire
		if w, err = d.greet(ctx, conn, address, secured); err == nil {
			return w, w.SetDeadline(time.Time{})
		}
	}
	conn.Close()
	return nil, err
}

// renewKey updates the NATS client's public NKey, in case the seed in Config.NKeyFile was rotated. The client rereads the seed for each
// connection, but would keep the old public key.
func (d *dialer) renewKey() error {
	conn := d.conn.Load()
	if d.config.NKeyFile == "" || conn == nil {
		return nil
	}
	public, err := publicKey(d.config.NKeyFile)
	if err == nil {
		conn.Opts.Nkey = public // safe, because the library holds its lock while dialing
	}
	return err
}

// maxInfo bounds a server's greeting, which lists the servers of its cluster.
const maxInfo = 1 << 20

// greet reads the server's INFO line and upgrades to TLS if needed. The NATS client expects that line too, so the returned connection
// replays it.
func (d *dialer) greet(ctx context.Context, conn net.Conn, address string, wanted bool) (*wire, error) {
	if d.config.TLSFirst {
		secured, err := d.secure(ctx, conn, address)
		if err != nil {
			return nil, err
		}
		return &wire{Conn: secured, records: d.records}, nil
	}
	var info []byte
	for bytes.IndexByte(info, '\n') < 0 {
		if len(info) > maxInfo {
			return nil, errLine
		}
		var b [4096]byte
		n, err := conn.Read(b[:])
		if info = append(info, b[:n]...); err != nil && bytes.IndexByte(info, '\n') < 0 {
			if errors.Is(err, os.ErrDeadlineExceeded) {
				err = fmt.Errorf("%w: if it wants TLS first (handshake_first), so must we", err)
			}
			return nil, fmt.Errorf("read the server's greeting: %w", err)
		}
	}
	var wants struct {
		Required  bool `json:"tls_required"`
		Available bool `json:"tls_available"`
	}
	line, rest, _ := bytes.Cut(info, []byte("\n"))
	plain := &wire{Conn: conn, records: d.records, ready: info}
	if len(rest) > 0 || json.Unmarshal(bytes.TrimPrefix(line, []byte("INFO ")), &wants) != nil {
		return plain, nil // not a valid greeting; let the library report the error
	}
	wanted = wanted && d.config.secure()
	switch {
	case wants.Required, wants.Available && wanted:
		secured, err := d.secure(ctx, conn, address)
		if err != nil {
			return nil, err
		}
		return &wire{Conn: secured, records: d.records, ready: info}, nil
	case wanted && d.config.Plain != nil: // fail, so that Dial can ask Plain whether to fall back to plain text
		return nil, fmt.Errorf("%w with server %s: it does not offer it", errNotSecured, address)
	}
	return plain, nil
}

func (d *dialer) secure(ctx context.Context, conn net.Conn, address string) (net.Conn, error) {
	c, err := d.config.tls()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNotSecured, err)
	}
	c.ServerName = d.serverName(address)
	secured := tls.Client(conn, c)
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("%w with server %s: %w", errNotSecured, address, err)
	}
	return secured, nil
}

// serverName returns the name that the server's certificate must have.
func (d *dialer) serverName(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	if net.ParseIP(host) == nil {
		d.name = host
		return host
	}
	for _, s := range servers(d.config.URL) {
		if u, err := url.Parse(s); err == nil && u.Hostname() == host {
			return host
		}
	}
	if d.name != "" {
		return d.name
	}
	return host
}

// tls builds a TLS configuration from the CA, certificate and key files.
func (c *Config) tls() (*tls.Config, error) {
	t := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CAFile != "" {
		content, err := textfile.Read(c.CAFile)
		if err != nil {
			return nil, fmt.Errorf("read authorities: %w", err)
		}
		t.RootCAs = x509.NewCertPool()
		if !t.RootCAs.AppendCertsFromPEM(content) {
			return nil, fmt.Errorf("file %s holds no certificate (PEM)", c.CAFile)
		}
	}
	if c.CertFile != "" {
		pair, err := textfile.KeyPair(c.CertFile, c.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("certificate %s with key %s: %w", c.CertFile, c.KeyFile, err)
		}
		t.Certificates = []tls.Certificate{pair}
	}
	return t, nil
}
