package installation

import (
	"context"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/rest"
)

// authorized lets concurrent API requests succeed although each revokes the permission for the others. The API server authorizes a request
// from its headers, and only then asks for the body. So we send no body until it has asked for all of them:
//
//	PATCH ServiceAccount, Expect: 100-continue      --> 100 Continue --.
//	PATCH ClusterRole, Expect: 100-continue         --> 100 Continue --+--> all bodies are sent
//	PATCH ClusterRoleBinding, Expect: 100-continue  --> 100 Continue --'
type authorized struct {
	left atomic.Int32  // requests still waiting for 100 Continue
	all  chan struct{} // closed when the count reaches zero
}

func (a *authorized) answered() {
	if a.left.Add(-1) == 0 {
		close(a.all)
	}
}

// maxBodyDelay limits how long we delay a request body while waiting for 100 Continue, which a proxy might never forward.
const maxBodyDelay = 5 * time.Second

type authorizedKey struct{}

// authorizeTogether returns a context for n concurrent API requests. None of them sends its body until the API server has authorized all
// n, so one request cannot revoke the permission for another.
func authorizeTogether(ctx context.Context, n int) context.Context {
	a := &authorized{all: make(chan struct{})}
	a.left.Store(int32(n))
	return context.WithValue(ctx, authorizedKey{}, a)
}

// HoldBodies prepares c for Uninstall, which sends several requests that revoke each other's permissions. Clients made from c can delay
// the request bodies until the API server has authorized them all.
func HoldBodies(c *rest.Config) {
	c.Wrap(func(next http.RoundTripper) http.RoundTripper { return bodyHolder{next} })
}

type bodyHolder struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (h bodyHolder) RoundTrip(r *http.Request) (*http.Response, error) {
	a, _ := r.Context().Value(authorizedKey{}).(*authorized)
	if a == nil || r.Body == nil {
		return h.next.RoundTrip(r)
	}
	answered := sync.OnceFunc(a.answered)
	defer answered() // count a rejected request too, which gets no 100 Continue and would block the others
	r = r.Clone(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{Got100Continue: answered}))
	r.Header.Set("Expect", "100-continue")
	r.Body, r.GetBody = &heldBody{ReadCloser: r.Body, ctx: r.Context(), until: a.all}, nil
	return h.next.RoundTrip(r)
}

// heldBody delays a request body. Reads block until the Go channel below is closed, for at most maxBodyDelay.
type heldBody struct {
	io.ReadCloser
	ctx   context.Context
	until <-chan struct{}
}

// Read implements io.Reader.
func (b *heldBody) Read(p []byte) (int, error) {
	select {
	case <-b.until:
	case <-time.After(maxBodyDelay):
	case <-b.ctx.Done():
		return 0, b.ctx.Err()
	}
	return b.ReadCloser.Read(p)
}
