package colocate

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"io"
	"net"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/colocate/sidecar"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// certified creates a loopback certificate. It returns a function that makes a sidecar use the certificate, and the certificate as PEM.
func certified(t testing.TB) (configure func(*sidecar.Config), certificate string) {
	t.Helper()
	key, public, err := sidecar.MakeCertificate(netip.MustParseAddr("127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(public, key)
	if err != nil {
		t.Fatal(err)
	}
	return func(c *sidecar.Config) { c.Certificate = &pair }, string(public)
}

// podWithTLS adds a pod with all of the fixture's steps, and returns its entry in the Map.
func (w *fixture) podWithTLS(id string) *Pod {
	configure, certificate := certified(w.t)
	w.pod(id, configure, w.steps...)
	p := &w.m.Pods[len(w.m.Pods)-1]
	p.Sidecar, p.Certificate = strings.Replace(p.Sidecar, "http:", "https:", 1), certificate
	return p
}

// serveTLS replaces the server of step i by one with an https address.
func (w *fixture) serveTLS(i int) {
	s := w.steps[i]
	s.Close()
	s.Server = httptest.NewTLSServer(s)
	w.t.Cleanup(s.Close)
	s.port = netip.MustParseAddrPort(s.Listener.Addr().String()).Port()
	w.m.Services[i].Hosts = []string{HostOf(s.URL)}
	target := w.seq[i].Subscriptions[0].Subscriber
	target.URL, target.CACerts = s.URL+"/"+s.name, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
}

// recording holds the bytes that passed through a relay in both directions.
type recording struct {
	mu   sync.Mutex
	seen []byte
}

func (r *recording) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.seen = append(r.seen, p...)
	return len(p), nil
}

// record puts a relay in front of a pod's sidecar.
func record(t *testing.T, p *Pod) *recording {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	scheme, address, _ := strings.Cut(p.Sidecar, "://")
	p.Sidecar = scheme + "://" + l.Addr().String()
	r := new(recording)
	pass := func(to, from net.Conn) {
		_, _ = io.Copy(to, io.TeeReader(from, r)) // until either side hangs up
		to.Close()
	}
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", address)
			if err != nil {
				in.Close()
				continue
			}
			go pass(out, in)
			go pass(in, out)
		}
	}()
	return r
}

func TestTheWayToASidecarWithACertificateIsEncrypted(t *testing.T) {
	t.Parallel()
	for _, encrypted := range []bool{false, true} {
		w := newFixture(t, "a", "b")
		if encrypted {
			w.podWithTLS("p")
		} else {
			w.pod("p", nil, w.steps...)
		}
		r := record(t, &w.m.Pods[0])
		w.apply("p")
		e := ev("1")
		w.publish(e)
		w.settled()
		wantStory(t, w, "step a p stored 200; step b p colocated 200: completed")
		r.mu.Lock()
		if readable := bytes.Contains(r.seen, []byte("data of 1")); readable == encrypted {
			t.Errorf("with a certificate is %v, and the event's data can be read on the way is %v", encrypted, readable)
		}
		r.mu.Unlock()
	}
}

func TestHTTPSStepsRunInAPodWithACertificate(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b", "c")
	w.serveTLS(0)
	w.serveTLS(2)
	w.podWithTLS("p")
	w.apply("p")
	w.publish(ev("1"))
	w.settled()
	wantStory(t, w, "step a p stored 200; step b p colocated 200; step c p colocated 200: completed")
	if r := w.steps[2].calls()[0]; r.TLS == nil || r.Header.Get("ce-type") != "t>a>b" || r.URL.Path != "/c" {
		t.Errorf("the last step got %+v", r)
	}
}

func TestHTTPSStepsRunInNoPodWithoutACertificate(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b", "c")
	w.serveTLS(2)
	w.pod("p", nil, w.steps...)
	w.apply("p")
	w.publish(ev("1"))
	await.For(w.t, "the last step is called", func() bool { return len(w.steps[2].calls()) == 1 })
	w.settled()
	await.For(w.t, "its call is told", func() bool { return len(w.stepCalls()) == 3 })
	if got := strings.Join(w.stepCalls(), "; "); !strings.Contains(got, "step b p colocated") || !strings.Contains(got, "step c plain") {
		t.Errorf("got %s, want b in the pod and c by its address", got)
	}
}

func (w *fixture) stepCalls() (calls []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, hop := range w.hops {
		if strings.HasPrefix(hop, "step ") {
			calls = append(calls, hop)
		}
	}
	return calls
}

func TestASidecarWithAnotherCertificateIsNotUsed(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	p := w.podWithTLS("p")
	_, p.Certificate = certified(t)
	await.For(w.t, "the handshake fails for the certificate", func() bool {
		_, err := newHandshaker().ask(t.Context(), newPod(*p), testTimeout)
		if err == nil {
			t.Fatal("the handshake succeeded")
		}
		return strings.Contains(err.Error(), "certificate") // keep waiting on other errors, such as a timeout on a busy machine
	})
}
