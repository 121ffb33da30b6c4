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
)

// dialer makes connections for the client library. It does the TLS handshake,
// which the library would put above the wire. The library calls it from one
// goroutine at a time, with its own lock held.
type dialer struct {
	config *Config
	ctx    context.Context // ends with the Backend
	// conn is the client connection that the dialer serves, once it exists.
	conn    atomic.Pointer[nats.Conn]
	records bool // travel on it
	mute    int  // attempts that nobody has answered since the last connection
	// name is the last host that was dialed by name. A server that other servers advertise comes with
	// its address only: its certificate is for that name.
	name string
}

// InProcessConn implements nats.InProcessConnProvider.
func (d *dialer) InProcessConn() (net.Conn, error) {
	c, err := d.config.Server.InProcessConn()
	if err != nil {
		return nil, err
	}
	return &wire{Conn: c, records: d.records}, nil
}

// SkipTLSHandshake tells the library that it need not.
func (d *dialer) SkipTLSHandshake() bool { return true }

// Dial implements nats.CustomDialer.
func (d *dialer) Dial(network, address string) (net.Conn, error) {
	if err := d.renewKey(); err != nil {
		return nil, err
	}
	most := d.timeout()
	conn, err := d.open(network, address, true, most)
	if errors.Is(err, errNotSecured) && d.config.Plain != nil && d.config.Plain() {
		conn, err = d.open(network, address, false, most)
	}
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		d.mute++
	}
	if err != nil {
		return nil, err // not a wire that is nil
	}
	d.mute = 0
	conn.stuckAfter = stuckAfter
	return conn, nil
}

// firstAttempt is how long the first attempt after a loss may take. A server that restarts leaves an
// address behind where nobody answers, and nobody refuses either. Each further attempt without an
// answer takes twice as long, for servers that are far away.
const firstAttempt = time.Second

// stuckAfter leaves a sender enough of the time that it waits (channel.publishHorizon) for another attempt.
const stuckAfter = 5 * time.Second

// timeout returns the time limit of the next attempt.
func (d *dialer) timeout() time.Duration {
	if d.conn.Load() == nil {
		return d.config.RequestTimeout // the first connect has only one attempt
	}
	return sleep.Doubled(firstAttempt, d.mute, d.config.RequestTimeout)
}

// errNotSecured: the connection was to be encrypted, and is not.
var errNotSecured = errors.New("no TLS")

// open makes one connection. Without secured it is encrypted only if the server insists.
func (d *dialer) open(network, address string, secured bool, most time.Duration) (*wire, error) {
	ctx, cancel := context.WithTimeout(d.ctx, most)
	defer cancel()
	var n net.Dialer
	conn, err := n.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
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

// renewKey gives the library the public key of the file's current seed. The library reads the seed
// again for each connection, but not the public key.
func (d *dialer) renewKey() error {
	conn := d.conn.Load()
	if d.config.NKeyFile == "" || conn == nil {
		return nil
	}
	public, err := publicKey(d.config.NKeyFile)
	if err == nil {
		conn.Opts.Nkey = public // under the library's lock
	}
	return err
}

// maxInfo bounds a server's greeting, which lists the servers of its cluster.
const maxInfo = 1 << 20

// greet reads the server's greeting, which reports whether it wants TLS. The library
// gets to read it as well.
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
		return plain, nil // an error: the library tells
	}
	wanted = wanted && d.config.secure()
	switch {
	case wants.Required, wants.Available && wanted:
		secured, err := d.secure(ctx, conn, address)
		if err != nil {
			return nil, err
		}
		return &wire{Conn: secured, records: d.records, ready: info}, nil
	case wanted && d.config.Plain != nil: // or else the library sees to it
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

// tls reads the files.
func (c *Config) tls() (*tls.Config, error) {
	t := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CAFile != "" {
		content, err := os.ReadFile(c.CAFile)
		if err != nil {
			return nil, fmt.Errorf("read authorities: %w", err)
		}
		t.RootCAs = x509.NewCertPool()
		if !t.RootCAs.AppendCertsFromPEM(content) {
			return nil, fmt.Errorf("file %s holds no certificate (PEM)", c.CAFile)
		}
	}
	if c.CertFile != "" {
		pair, err := tls.LoadX509KeyPair(c.CertFile, c.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("certificate %s with key %s: %w", c.CertFile, c.KeyFile, err)
		}
		t.Certificates = []tls.Certificate{pair}
	}
	return t, nil
}
