package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/apiversions"
	"github.com/segmentio/kafka-go/protocol/saslauthenticate"
	"github.com/segmentio/kafka-go/protocol/saslhandshake"
	"github.com/segmentio/kafka-go/sasl"
)

// maxResponse limits the size of a broker's answer.
const maxResponse = 256 << 20

// Errors of a connection's start: the TLS handshake has failed, or the broker has hung up on plain text.
var (
	ErrTLS        = errors.New("TLS")
	ErrMayWantTLS = errors.New("the broker may want TLS")
)

// link is one connection to one broker, for one goroutine at a time. It is closed after any
// error.
type link struct {
	conn        net.Conn
	r           *bufio.Reader
	versions    map[protocol.ApiKey]int16
	rawVersions map[int16]int16 // the broker's highest version of each request in rawRequests
	client      string
	untrusted   bool
	last        int32 // correlation id
	used        time.Time
	until       time.Time // when to reconnect before the SASL session expires; zero if it never does
	oldToken    bool      // the login failed with a stale token, so a retry may succeed
	buf         []byte    // response buffer, reused between requests
}

// dialer opens connections (links) to brokers.
type dialer struct {
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	tls     func() (*tls.Config, error)    // nil without TLS
	sasl    func() (sasl.Mechanism, error) // nil without SASL
	client  string
	timeout time.Duration

	untrusted bool
}

func newDialer(o *Options) (*dialer, error) {
	d := &dialer{dial: o.Dial, client: "sidestep", timeout: o.Timeout, untrusted: o.Untrusted}
	if c := o.TLSConfig; c != nil {
		d.tls = func() (*tls.Config, error) { return c.Clone(), nil }
	}
	if m := o.SASL; m != nil {
		d.sasl = func() (sasl.Mechanism, error) { return m, nil }
	}
	if o.TLS != nil {
		d.tls = o.TLS.Config
		if _, err := d.tls(); err != nil {
			return nil, err
		}
	}
	if o.Login.Mechanism != "" {
		var err error
		if d.sasl, err = o.Login.perLink(); err != nil {
			return nil, err
		}
	}
	return d, nil
}

func (d *dialer) connect(ctx context.Context, address string) (*link, error) {
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	var err error
	for again := true; again; {
		var conn net.Conn
		if conn, err = d.dial(ctx, "tcp", address); err != nil {
			break
		}
		if tcp, ok := conn.(*net.TCPConn); ok {
			_ = tcp.SetLinger(0) // discard unsent records on close, or they could be stored after newer records when a cut network heals
		}
		l := &link{conn: conn, client: d.client, untrusted: d.untrusted, used: time.Now()}
		if err = l.open(ctx, d, address); err == nil {
			return l, nil
		}
		conn.Close()
		err = fmt.Errorf("connect to %s: %w", address, err)
		again = l.oldToken
	}
	if ctx.Err() != nil { // report why ctx ended, which dial and TLS errors do not say
		err = fmt.Errorf("connect to %s: %w", address, ContextError(ctx))
	}
	return nil, err
}

func (l *link) open(ctx context.Context, d *dialer, address string) error {
	if d.tls != nil {
		c, err := d.tls()
		if err != nil {
			return err
		}
		c.ServerName, _, _ = net.SplitHostPort(address)
		t := tls.Client(l.conn, c)
		if err := t.HandshakeContext(ctx); err != nil {
			return fmt.Errorf("%w: %w", ErrTLS, err)
		}
		l.conn = t
	}
	l.r = bufio.NewReaderSize(l.conn, 32<<10)
	m, err := l.roundTrip(ctx, &apiversions.Request{})
	if d.tls == nil && hungUp(err) {
		return fmt.Errorf("%w; %w: set tls, where tls: {} trusts the system's authorities", err, ErrMayWantTLS)
	}
	if hungUp(err) { // with TLS 1.3, a broker refuses a client's certificate only after the handshake
		return fmt.Errorf("%w: %w", ErrTLS, err)
	}
	if err != nil {
		return err
	}
	v, _ := m.(*apiversions.Response)
	l.versions, l.rawVersions = make(map[protocol.ApiKey]int16, len(v.ApiKeys)), make(map[int16]int16, len(rawRequests))
	for _, k := range v.ApiKeys {
		if key := protocol.ApiKey(k.ApiKey); usedRequests[key] {
			l.versions[key] = key.SelectVersion(k.MinVersion, k.MaxVersion)
		}
		if rawRequests[k.ApiKey] {
			l.rawVersions[k.ApiKey] = k.MaxVersion
		}
	}
	l.versions[protocol.Fetch] = min(l.versions[protocol.Fetch], fetchVersion)
	if d.sasl != nil {
		return l.authenticate(ctx, d.sasl, address)
	}
	return nil
}

// hungUp reports whether the server closed the connection. A TLS-only server does that when we speak plain text.
func hungUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// authenticate logs in with SASL (KIP-43, KIP-152).
func (l *link) authenticate(ctx context.Context, mechanism func() (sasl.Mechanism, error), address string) error {
	m, err := mechanism()
	if err != nil {
		return err
	}
	l.versions[protocol.SaslHandshake] = 1 // use version 1, in which SASL messages are sent as ordinary Kafka requests
	answer, err := l.roundTrip(ctx, &saslhandshake.Request{Mechanism: m.Name()})
	if err != nil {
		return fmt.Errorf("SASL: %w", err)
	}
	if h, _ := answer.(*saslhandshake.Response); h.ErrorCode != 0 {
		return fmt.Errorf("SASL %s: %w; the broker knows %q", m.Name(), kafka.Error(h.ErrorCode), h.Mechanisms)
	}
	host, port, _ := net.SplitHostPort(address)
	var number int
	_, _ = fmt.Sscan(port, &number)
	b, _ := m.(*bearer)
	state, next, err := m.Start(sasl.WithMetadata(ctx, &sasl.Metadata{Host: host, Port: number}))
	for done := false; err == nil && !done; {
		if answer, err = l.roundTrip(ctx, &saslauthenticate.Request{AuthBytes: next}); err != nil {
			break
		}
		a, _ := answer.(*saslauthenticate.Response)
		if a.ErrorCode != 0 {
			l.oldToken = b.drop(next)
			return fmt.Errorf("SASL %s: %w %s", m.Name(), kafka.Error(a.ErrorCode), a.ErrorMessage)
		}
		l.until = time.Time{}
		if a.SessionLifetimeMs > 0 {
			l.until = time.Now().Add(time.Duration(a.SessionLifetimeMs) * time.Millisecond * 4 / 5)
		}
		sent := next
		if done, next, err = state.Next(ctx, a.AuthBytes); err != nil {
			l.oldToken = b.drop(sent)
		}
	}
	if err != nil {
		return fmt.Errorf("SASL %s: %w", m.Name(), err)
	}
	return nil
}

// stale reports whether the connection should be replaced, because it has been idle too long or its SASL session is about to
// expire (KIP-368).
func (l *link) stale() bool { return time.Since(l.used) >= linkAge || l.ended() }

func (l *link) ended() bool { return !l.until.IsZero() && time.Now().After(l.until) }

// begin applies ctx's deadline and cancellation to the connection for one request. The caller must call end afterwards.
func (l *link) begin(ctx context.Context) (end func()) {
	l.used = time.Now()
	deadline, _ := ctx.Deadline()
	_ = l.conn.SetDeadline(deadline) // the zero time clears the deadline
	stop := context.AfterFunc(ctx, func() { _ = l.conn.SetDeadline(time.Unix(1, 0)) })
	return func() {
		stop()
		l.used = time.Now()
	}
}

func (l *link) send(msg protocol.Message) (version int16, err error) {
	l.last++
	version = l.versions[msg.ApiKey()]
	if p, ok := msg.(protocol.PreparedMessage); ok {
		p.Prepare(version)
	}
	return version, protocol.WriteRequest(l.conn, version, l.last, l.client, msg)
}

func (l *link) roundTrip(ctx context.Context, msg protocol.Message) (protocol.Message, error) {
	defer l.begin(ctx)()
	version, err := l.send(msg)
	if err != nil {
		return nil, l.failed(ctx, err)
	}
	// kafka-go would read the greeting of another kind of server as lengths, and allocate gigabytes.
	size, err := l.awaitAnswer(ctx)
	if err != nil {
		return nil, err
	}
	var from io.Reader = l.r
	if l.untrusted {
		if from, err = readChecked(from, size, msg.ApiKey(), version); err != nil {
			return nil, l.failed(ctx, err)
		}
	}
	_, answer, err := protocol.ReadResponse(from, msg.ApiKey(), version)
	if err != nil {
		return nil, l.failed(ctx, err)
	}
	return answer, nil
}

var errOutOfStep = errors.New("an answer to another request, or from a server that is no Kafka broker")

// raw is like roundTrip, but returns the response unparsed. The bytes are valid until the next call.
func (l *link) raw(ctx context.Context, msg protocol.Message) ([]byte, error) {
	defer l.begin(ctx)()
	if _, err := l.send(msg); err != nil {
		return nil, l.failed(ctx, err)
	}
	return l.receive(ctx)
}

// answerHeaderBytes is the size of an answer's length and correlation id.
const answerHeaderBytes = 8

// awaitAnswer checks the header of the next answer without consuming it, and returns the size of the rest.
func (l *link) awaitAnswer(ctx context.Context) (int, error) {
	head, err := l.r.Peek(answerHeaderBytes)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return 0, l.failed(ctx, err)
	}
	n := int(int32(binary.BigEndian.Uint32(head))) - 4
	if id := int32(binary.BigEndian.Uint32(head[4:])); id != l.last || n < 0 || n > maxResponse {
		return 0, l.failed(ctx, errOutOfStep)
	}
	return n, nil
}

// receive returns the bytes of an answer, without its header.
func (l *link) receive(ctx context.Context) ([]byte, error) {
	n, err := l.awaitAnswer(ctx)
	if err != nil {
		return nil, err
	}
	_, _ = l.r.Discard(answerHeaderBytes)                     // cannot fail after Peek
	if cap(l.buf) < n || (cap(l.buf) > 1<<20 && n < 64<<10) { // the buffer is too small, or much too large after one large answer
		l.buf = make([]byte, n+n/4)
	}
	if _, err := io.ReadFull(l.r, l.buf[:n]); err != nil {
		return nil, l.failed(ctx, err)
	}
	return l.buf[:n], nil
}

// failed closes the connection after a failed request. It returns the context's error if ctx has ended, and err otherwise.
func (l *link) failed(ctx context.Context, err error) error {
	l.close()
	if ctx.Err() != nil {
		return ContextError(ctx)
	}
	return err
}

func (l *link) close() { l.conn.Close() }
