package sidecar

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/colocate/wire"
)

// newPodWithTLS is a pod whose client speaks TLS.
func newPodWithTLS(t *testing.T, steps ...*stepServer) *pod {
	t.Helper()
	key, certificate, err := MakeCertificate(netip.MustParseAddr("127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		t.Fatal(err)
	}
	p := newPod(t, func(c *Config) { c.Certificate, c.KeepAlive = &pair, time.Hour }, steps...)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificate)
	p.client.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	p.url = strings.Replace(p.url, "http:", "https:", 1)
	return p
}

// A port with TLS must still serve plain HTTP, because the kubelet's probes and older dispatchers use it.
func TestOnePortServesWithAndWithoutTLS(t *testing.T) {
	t.Parallel()
	p := newPodWithTLS(t, newStepServer(t, nil))
	for _, url := range []string{p.url, strings.Replace(p.url, "https:", "http:", 1)} {
		p.url = url
		for range 2 { // the second request reuses the connection
			if a := p.post("x", noLimits); a.Kind != wire.Completed {
				t.Errorf("%s: %+v", url, a)
			}
		}
	}
}

// A client that disconnects over TLS sends a closing alert before EOF. The sidecar must recognize that as a disconnect.
func TestARequestWithTLSThatIsCancelledCancelsItsStep(t *testing.T) {
	t.Parallel()
	g := newGate(t)
	p := newPodWithTLS(t, g.stepServer)
	p.slip.Steps[0].Timeout = time.Hour
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	req := p.request(ctx, strings.NewReader("x"), noLimits)
	go func() {
		_, err := p.do(req)
		done <- err
	}()
	receive(t, g.entered, "the step's call")
	cancel()
	receive(t, done, "the end of the request")
	receive(t, g.gone, "the end of the step's call")
}

func TestAnHTTPSStepIsCalledOnLoopbackByItsName(t *testing.T) {
	t.Parallel()
	got := make(chan string, 1)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got <- r.TLS.ServerName + " " + r.Host
		w.WriteHeader(http.StatusAccepted)
	}))
	t.Cleanup(server.Close)
	p := newPodWithTLS(t, &stepServer{port: netip.MustParseAddrPort(server.Listener.Addr().String()).Port()})
	p.slip.Steps[0].TLS, p.slip.Steps[0].Host = true, "resize.invalid:8443"
	if a := p.post("x", noLimits); a.Kind != wire.Completed {
		t.Fatalf("got %+v", a)
	}
	if got, want := receive(t, got, "the call"), "resize.invalid resize.invalid:8443"; got != want {
		t.Errorf("server name and host are %s, want %s", got, want)
	}
}
