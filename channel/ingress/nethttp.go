package ingress

import (
	"cmp"
	"context"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n := &netRequest{r: r, w: w}
	if r.ContentLength != 0 {
		n.ReadUntil(time.Now().Add(cmp.Or(h.BodyIdle, DefaultBodyIdle)))
	}
	a := h.handle(n)
	if h.isStopping() {
		w.Header().Set("Connection", "close")
	}
	if a.waiter != nil {
		waiter := a.waiter
		n.ReadUntil(time.Time{}) // clear the read deadline, whose expiry would cancel the wait for the answer
		answering := func(w http.ResponseWriter, r *http.Request) { respond(w, r, waiter) }
		panics.Handler(h.Dispatcher.Logger, http.HandlerFunc(answering)).ServeHTTP(w, r)
		return
	}
	if a.status == statusClientGone {
		// Send an explicit 503. The client may only have half-closed its connection, and would then read net/http's default 200.
		a = answer{status: http.StatusServiceUnavailable, text: "gone before the answer", closing: true}
	}
	header := w.Header()
	for name, value := range a.fields {
		header.Set(name, value)
	}
	if a.text == "" {
		w.WriteHeader(a.status)
		return
	}
	if !a.page {
		header.Set("Content-Type", "text/plain; charset=utf-8")
	}
	header.Set("X-Content-Type-Options", "nosniff")
	// With Content-Length, the client can finish reading the response while we still drain its request.
	header.Set("Content-Length", strconv.Itoa(len(a.body())))
	w.WriteHeader(a.status)
	_, _ = io.WriteString(w, a.body())
	if a.closing && r.ProtoMajor == 1 && http.NewResponseController(w).Flush() == nil {
		linger(r.Body, n.ReadUntil)
	}
}

// respond sends the response of a waiter once it is known, and closes the waiter.
func respond(w http.ResponseWriter, r *http.Request, waiter *waiter) {
	defer waiter.close()
	waiter.await(r.Context(), waiter.deadline)
	response := waiter.response(r.Context())
	defer response.Body.Close()
	header := w.Header()
	header["Content-Type"] = nil // disable content sniffing for events without a content type
	maps.Copy(header, response.Header)
	if response.StatusCode != http.StatusNoContent {
		header.Set("Content-Length", strconv.FormatInt(response.ContentLength, 10))
	}
	w.WriteHeader(response.StatusCode)
	if _, err := io.Copy(w, response.Body); err != nil {
		panic(http.ErrAbortHandler) // abort, so that the client does not mistake a truncated body for a complete one
	}
}

// fields yields the response headers, except those that describe a plain text body.
func (a *answer) fields(yield func(name, value string) bool) {
	if a.allow && !yield("Allow", allowed) {
		return
	}
	if a.handshake && !(yield("WebHook-Allowed-Origin", "*") && yield("WebHook-Allowed-Rate", "*")) {
		return
	}
	if a.page && !(yield("Content-Type", "text/html; charset=utf-8") && yield("Content-Security-Policy", linkPolicy) &&
		yield("Referrer-Policy", "no-referrer") && yield("Cache-Control", "no-store")) {
		return
	}
	if a.repeat && !yield(RepeatHeader, "true") {
		return
	}
	if a.run != "" && !yield(RunHeader, a.run) {
		return
	}
	if a.location != "" && !yield("Location", a.location) {
		return
	}
	if a.retryAfter > 0 && !yield("Retry-After", strconv.Itoa(int(a.retryAfter/time.Second))) {
		return
	}
	if a.closing {
		yield("Connection", "close")
	}
}

// netRequest implements request for net/http.
type netRequest struct {
	r         *http.Request
	w         http.ResponseWriter
	unbounded atomic.Bool // deadlines are unsupported, as with httptest.ResponseRecorder
}

func (n *netRequest) Method() string           { return n.r.Method }
func (n *netRequest) Host() string             { return n.r.Host }
func (n *netRequest) Path() string             { return n.r.URL.Path }
func (n *netRequest) Query() string            { return n.r.URL.RawQuery }
func (n *netRequest) Length() int64            { return n.r.ContentLength }
func (n *netRequest) Body() io.Reader          { return n.r.Body }
func (n *netRequest) Context() context.Context { return n.r.Context() }

func (n *netRequest) Field(name string) string { return strings.Join(n.r.Header.Values(name), ",") }

func (n *netRequest) ReadUntil(t time.Time) {
	if n.unbounded.Load() {
		return
	}
	if w, ok := n.w.(interface{ SetReadDeadline(time.Time) error }); ok {
		_ = w.SetReadDeadline(t)
		return
	}
	if http.NewResponseController(n.w).SetReadDeadline(t) != nil { // a wrapped ResponseWriter may not support deadlines
		n.unbounded.Store(true)
	}
}

func (n *netRequest) Fields(yield func(string, string) bool) {
	for name, values := range n.r.Header {
		for _, v := range values {
			if !yield(name, v) {
				return
			}
		}
	}
}
