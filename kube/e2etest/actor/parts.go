package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// These CloudEvents headers hold the names of the steps that an event has passed, and the SHA-256 of its original data.
const (
	wayHeader = "Ce-Way"
	sumHeader = "Ce-Sum"
)

// step answers with the event it got.
type step struct {
	name  string
	typ   string // event type of the answer; "" keeps the request's type
	delay time.Duration
	fail  float64

	mu    sync.Mutex
	calls map[string]int // call counts, keyed by event ID
}

func (s *step) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		s.mu.Lock()
		defer s.mu.Unlock()
		answer(w, s.calls)
		return
	}
	s.mu.Lock()
	id := r.Header.Get("Ce-Id")
	if s.calls[id]++; s.calls[id] > 1 {
		fmt.Printf("%s call %d for %q, from %s\n", time.Now().Format(time.StampMilli), s.calls[id], id, r.RemoteAddr)
	}
	s.mu.Unlock()
	body, via, err := payload(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	time.Sleep(s.delay)
	if mathrand.Float64() < s.fail {
		http.Error(w, "failing as told", http.StatusServiceUnavailable)
		return
	}
	for name, v := range r.Header {
		if len(name) > 3 && name[:3] == "Ce-" && name != referenceHeader || name == "Content-Type" {
			w.Header()[name] = v
		}
	}
	w.Header().Set(wayHeader, r.Header.Get(wayHeader)+s.name+via)
	if s.typ != "" {
		w.Header().Set("Ce-Type", s.typ)
	}
	_, _ = w.Write(body)
}

// arrival records that an event reached the end of its flow.
type arrival struct {
	Times int           `json:"times"`
	Way   string        `json:"way"`            // names of the steps that the event passed, as of its latest arrival
	Link  string        `json:"link,omitempty"` // URL of the data, if it was passed by reference
	Took  time.Duration `json:"took"`           // from the post to the latest arrival
}

type collector struct {
	mu    sync.Mutex
	came  map[string]*arrival
	wrong []string // events that arrived with corrupted data
}

func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		c.mu.Lock()
		defer c.mu.Unlock()
		answer(w, map[string]any{"came": c.came, "wrong": c.wrong})
		return
	}
	data, via, err := payload(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	sum := sha256.Sum256(data)
	id := r.Header.Get("Ce-Id")
	c.mu.Lock()
	defer c.mu.Unlock()
	if got := hex.EncodeToString(sum[:]); got != r.Header.Get(sumHeader) {
		c.wrong = append(c.wrong, fmt.Sprintf("%s: SHA-256 of data %s, want %s", id, got, r.Header.Get(sumHeader)))
	}
	a := c.came[id]
	if a == nil {
		a = &arrival{}
		c.came[id] = a
	}
	a.Times++
	if sent, err := time.Parse(time.RFC3339Nano, r.Header.Get("Ce-Time")); err == nil {
		a.Took = time.Since(sent)
	}
	a.Way = r.Header.Get(wayHeader)
	if via == byLink {
		a.Link = r.Header.Get(referenceHeader)
	}
	w.WriteHeader(http.StatusNoContent)
}

// maxPosting limits a client's concurrent requests.
const maxPosting = 64

// client posts events and records which were accepted.
type client struct {
	every  time.Duration
	data   int
	events int // number of events to post; 0 means unlimited

	life string // random event ID prefix, unique to this process
	stop chan struct{}
	once sync.Once

	mu       sync.Mutex
	to       []string // target URLs, used round-robin
	token    string
	accepted []string
	refused  map[string]int // failure counts, keyed by status or error text
	posting  int
}

func newClient() *client {
	b := make([]byte, 4)
	_, _ = rand.Read(b) // never fails
	return &client{life: hex.EncodeToString(b), stop: make(chan struct{}), refused: map[string]int{}}
}

func (c *client) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/to" {
		c.redirect(w, r)
		return
	}
	if r.Method == http.MethodPost {
		c.once.Do(func() { close(c.stop) })
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	answer(w, map[string]any{"accepted": c.accepted, "refused": c.refused, "posting": c.posting})
}

// redirect makes the client post to another URL from now on.
func (c *client) redirect(w http.ResponseWriter, r *http.Request) {
	var to struct{ URL, Token string }
	if err := json.NewDecoder(r.Body).Decode(&to); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.to, c.token = []string{to.URL}, to.Token
}

func (c *client) run(ctx context.Context) {
	t := time.NewTicker(c.every)
	defer t.Stop()
	data := bytes.Repeat([]byte("0123456789abcdef"), c.data/16+1)[:c.data]
	hash := sha256.Sum256(data)
	sum := hex.EncodeToString(hash[:])
	for n := 0; c.events == 0 || n < c.events; {
		select {
		case <-t.C:
		case <-c.stop:
			return
		case <-ctx.Done():
			return
		}
		c.mu.Lock()
		if c.posting < maxPosting && len(c.to) > 0 {
			c.posting++
			go c.post(ctx, c.to[n%len(c.to)], c.token, c.life+"-"+strconv.Itoa(n), data, sum)
			n++
		}
		c.mu.Unlock()
	}
}

var httpClient = &http.Client{
	Timeout:   30 * time.Second,
	Transport: &http.Transport{MaxIdleConnsPerHost: maxPosting, IdleConnTimeout: 10 * time.Second},
}

func (c *client) post(ctx context.Context, to, token, id string, data []byte, sum string) {
	outcome := func() string {
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, to, bytes.NewReader(data))
		if err != nil {
			return err.Error()
		}
		for name, v := range map[string]string{
			"Ce-Id": id, "Ce-Source": "/actor", "Ce-Type": "test", "Ce-Specversion": "1.0", "Ce-Time": time.Now().Format(time.RFC3339Nano),
			sumHeader: sum, "Content-Type": "application/octet-stream",
		} {
			r.Header.Set(name, v)
		}
		if token != "" {
			r.Header.Set("Authorization", "Bearer "+token)
		}
		res, err := httpClient.Do(r)
		if err != nil {
			// Use the innermost error, which has no port number in it, so that equal failures are counted together.
			for errors.Unwrap(err) != nil {
				err = errors.Unwrap(err)
			}
			return "no answer: " + err.Error()
		}
		_, _ = io.Copy(io.Discard, res.Body)
		res.Body.Close()
		return strconv.Itoa(res.StatusCode)
	}()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.posting--
	if outcome == "202" {
		c.accepted = append(c.accepted, id)
	} else {
		c.refused[outcome]++
	}
}

func answer(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // ignore the error: the client notices a truncated response
}
