package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// length is how many steps there are.
const length = 5

// Headers of an event.
const (
	timesHeader = "Ce-Times" // timestamps: each step appends when it read the event and when it sent its own
	callsHeader = "Ce-Calls" // present if each step calls the next one directly
	bytesHeader = "Ce-Bytes" // number of bytes that the last step read
	shortHeader = "Ce-Short" // for diagnosis: the start of the body, if a step received almost no data
)

// part is the role of a pod that runs this program: a step or the client.
type part struct {
	listen, next string
	step         int // step number, or 0 for the client
	start        time.Duration
}

func (p part) serve(ctx context.Context) error {
	time.Sleep(p.start)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	if p.step > 0 {
		mux.HandleFunc("POST /", p.take)
	} else {
		c := newClient()
		mux.HandleFunc("POST /arrived", c.arrived)
		mux.HandleFunc("GET /round", c.round)
		mux.HandleFunc("GET /zero", c.fromZero)
	}
	server := &http.Server{Addr: p.listen, Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// take reads an event, and then sends an event of the same size, either onward or as the reply.
func (p part) take(w http.ResponseWriter, r *http.Request) {
	n, head, err := count(r.Body)
	if err != nil {
		return // the sender has disconnected
	}
	read := time.Now()
	h := http.Header{"Content-Type": r.Header["Content-Type"]}
	if h.Get("Content-Type") == "application/json" { // the answer is not JSON, and a workflow would try to parse it
		h.Set("Content-Type", "text/plain; charset=iso-8859-1")
	}
	for name, values := range r.Header {
		if strings.HasPrefix(name, "Ce-") {
			h[name] = values
		}
	}
	if n < 200 && h.Get(shortHeader) == "" {
		h.Set(shortHeader, plain(head))
	}
	times := h.Get(timesHeader) + noted(read)
	switch {
	case p.step == length:
		h.Set(timesHeader, times)
		h.Set(bytesHeader, strconv.FormatInt(n, 10))
		err = post(r.Context(), p.next, h, http.NoBody, 0)
	case h.Get(callsHeader) != "":
		h.Set(timesHeader, times+noted(time.Now()))
		err = post(r.Context(), p.next, h, &payload{p.step, n}, n)
	default:
		for name, values := range h {
			w.Header()[name] = values
		}
		w.Header().Set("Content-Length", strconv.FormatInt(n, 10))
		w.Header().Set(timesHeader, times+noted(time.Now()))
		_, _ = io.Copy(w, &payload{p.step, n}) // ignore the error: the receiver reports a truncated payload
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	w.WriteHeader(http.StatusAccepted)
}

// noted formats a timestamp for Ce-Times. The separator is a dot, because a space would be percent-encoded.
func noted(at time.Time) string { return "." + strconv.FormatInt(at.UnixNano(), 10) }

// plain replaces everything but letters and digits with dashes, to avoid percent-encoding.
func plain(text string) string {
	return strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '-'
	}, text)
}

var httpClient = &http.Client{
	Transport:     &http.Transport{MaxIdleConnsPerHost: 8, DisableCompression: true, WriteBufferSize: 64 * kib},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// post sends an event with a body of the given length.
func post(ctx context.Context, to string, h http.Header, body io.Reader, bytes int64) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, to, body)
	if err != nil {
		return err
	}
	r.Header, r.ContentLength = h, bytes
	resp, err := httpClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	said, err := io.ReadAll(io.LimitReader(resp.Body, 200))
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("%w %s %s", errRefused, resp.Status, strings.TrimSpace(string(said)))
	}
	return err
}

var errRefused = errors.New("answered")
