package tunnel

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"
)

// pod is a port-forward tunnel to one pod. It is opened on first use.
type pod struct {
	*cluster
	namespace, name string
	port            int32

	mu     sync.Mutex
	tunnel httpstream.Connection // nil until the tunnel is opened
	calls  int
}

// dial opens a connection to the pod's port. It implements http.Transport.DialContext.
func (p *pod) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	type dialed struct {
		conn net.Conn
		err  error
	}
	result := make(chan dialed, 1)
	go func() { // dial in a goroutine so that ctx can end the wait; client-go's dialer takes no context
		conn, err := p.open()
		result <- dialed{conn, err}
	}()
	select {
	case d := <-result:
		return d.conn, d.err
	case <-ctx.Done():
		go func() {
			if d := <-result; d.conn != nil {
				d.conn.Close()
			}
		}()
		return nil, context.Cause(ctx)
	}
}

func (p *pod) open() (net.Conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.tunnel != nil {
		select {
		case <-p.tunnel.CloseChan():
			p.tunnel = nil
		default:
		}
	}
	if p.tunnel == nil {
		tunnel, err := p.connect()
		if err != nil {
			return nil, fmt.Errorf("forward port %d of pod %s/%s: %w", p.port, p.namespace, p.name, err)
		}
		p.tunnel = tunnel
	}
	p.calls++
	headers := make(http.Header)
	headers.Set(corev1.PortHeader, strconv.Itoa(int(p.port)))
	headers.Set(corev1.PortForwardRequestIDHeader, strconv.Itoa(p.calls))
	headers.Set(corev1.StreamType, corev1.StreamTypeError)
	problems, err := p.tunnel.CreateStream(headers)
	if err != nil {
		return nil, fmt.Errorf("open a stream to pod %s: %w", p.name, err)
	}
	problems.Close() // close our side, as we only read from the error stream
	headers.Set(corev1.StreamType, corev1.StreamTypeData)
	data, err := p.tunnel.CreateStream(headers)
	if err != nil {
		p.tunnel.RemoveStreams(problems)
		return nil, fmt.Errorf("open a stream to pod %s: %w", p.name, err)
	}
	s := &stream{Stream: data, pod: p, tunnel: p.tunnel, problems: problems, problemRead: make(chan struct{})}
	go s.listen()
	return s, nil
}

// connect opens the tunnel over WebSockets, and falls back to SPDY if the API server or a proxy does not support them.
func (p *pod) connect() (httpstream.Connection, error) {
	at, err := url.Parse(p.Base + "/api/v1/namespaces/" + url.PathEscape(p.namespace) + "/pods/" + url.PathEscape(p.name) + "/portforward")
	if err != nil {
		return nil, err
	}
	transport, upgrader, err := spdy.RoundTripperFor(p.Config)
	if err != nil {
		return nil, err
	}
	older := spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, http.MethodPost, at)
	newer, err := portforward.NewSPDYOverWebsocketDialerForStreaming(at, p.Config)
	if err != nil {
		return nil, err
	}
	dialer := portforward.NewFallbackDialerForStreaming(newer, older, func(err error) bool {
		return httpstream.IsUpgradeFailure(err) || httpstream.IsHTTPSProxyError(err)
	})
	tunnel, _, err := dialer.Dial(portforward.PortForwardProtocolV1Name)
	return tunnel, err
}

func (p *pod) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.tunnel != nil {
		p.tunnel.Close()
	}
}

// stream is a net.Conn to the pod's forwarded port.
type stream struct {
	httpstream.Stream
	pod         *pod
	tunnel      httpstream.Connection
	problems    httpstream.Stream
	problemRead chan struct{} // closed once the error stream has been read
	problem     string
}

// maxProblem limits the size of an error text that is read.
const maxProblem = 4 << 10

func (s *stream) listen() {
	defer close(s.problemRead)
	text, _ := io.ReadAll(io.LimitReader(s.problems, maxProblem)) // a read error only means that the tunnel closed
	s.problem = strings.TrimSpace(string(text))
}

// Read implements io.Reader. It replaces EOF with the error that the pod's node reported, if any.
func (s *stream) Read(b []byte) (int, error) {
	n, err := s.Stream.Read(b)
	if n == 0 && errors.Is(err, io.EOF) {
		select {
		case <-s.problemRead:
			switch {
			case strings.Contains(s.problem, "connection refused"): // replace the node's verbose message
				err = fmt.Errorf("pod %s does not answer at port %d: it is starting, or has just ended", s.pod.name, s.pod.port)
			case s.problem != "":
				err = fmt.Errorf("pod %s: %s", s.pod.name, s.problem)
			}
		case <-time.After(time.Second):
		}
	}
	return n, err
}

func (s *stream) Close() error {
	err := s.Reset()
	s.tunnel.RemoveStreams(s.Stream, s.problems)
	return err
}

type address string

func (address) Network() string  { return "pod" }
func (a address) String() string { return string(a) }

func (s *stream) LocalAddr() net.Addr  { return address("here") }
func (s *stream) RemoteAddr() net.Addr { return address(s.pod.namespace + "/" + s.pod.name) }

// SetDeadline does nothing: requests end with their contexts, which close the connection.
func (s *stream) SetDeadline(time.Time) error      { return nil }
func (s *stream) SetReadDeadline(time.Time) error  { return nil }
func (s *stream) SetWriteDeadline(time.Time) error { return nil }
