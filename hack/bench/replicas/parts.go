package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// load is a stream of events. Their gaps and their work are drawn from exponential distributions, the same way each time.
type load struct {
	To         string
	Rate       float64
	Work, Last time.Duration
	Bytes      int
}

type job struct{ at, work time.Duration }

func (l load) jobs() (all []job) {
	draw := rand.New(rand.NewPCG(1, 1))
	for at := time.Duration(0); at < l.Last; at += time.Duration(draw.ExpFloat64() / l.Rate * float64(time.Second)) {
		all = append(all, job{at, time.Duration(draw.ExpFloat64() * float64(l.Work))})
	}
	return all
}

// call is the last step's report of one call.
type call struct {
	Pod        string
	Due, Ended time.Time
	Failed     bool
}

// part is a pod's role: the client, or a step.
type part struct {
	listen, role string
	slowdown     int

	mu      sync.Mutex // a step holds it while it works
	calls   []call
	reports sync.WaitGroup
}

func (p *part) serve(ctx context.Context) error {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /", p.step)
	mux.HandleFunc("GET /run", p.run)
	mux.HandleFunc("POST /called", func(_ http.ResponseWriter, r *http.Request) {
		var c call
		if json.NewDecoder(r.Body).Decode(&c) == nil {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.calls = append(p.calls, c)
		}
	})
	server, failed := &http.Server{Addr: p.listen, Handler: mux, ReadHeaderTimeout: 10 * time.Second}, make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		defer p.reports.Wait()
		return server.Shutdown(context.WithoutCancel(ctx))
	}
}

func (p *part) step(w http.ResponseWriter, r *http.Request) {
	n, err := io.Copy(io.Discard, r.Body)
	if err != nil {
		return
	}
	work, _ := time.ParseDuration(r.Header.Get("Ce-Work"))
	due, _ := strconv.ParseInt(r.Header.Get("Ce-Id"), 10, 64)
	switch p.role {
	case "first":
		for name, values := range r.Header {
			if strings.HasPrefix(name, "Ce-") || strings.HasPrefix(name, "Content-") {
				w.Header()[name] = values
			}
		}
		_, _ = w.Write(make([]byte, n)) // the receiver notices a truncated answer
		return
	case "broken":
		work = 0
		w.WriteHeader(http.StatusInternalServerError)
	case "single":
		p.mu.Lock()
		defer p.mu.Unlock()
	}
	time.Sleep(work * time.Duration(p.slowdown))
	text, _ := json.Marshal(call{os.Getenv("POD"), time.Unix(0, due), time.Now(), p.role == "broken"})
	p.reports.Go(func() { post("http://"+os.Getenv("CLIENT_SERVICE_HOST")+"/called", http.Header{}, text) })
}

// run sends a load and responds with the recorded calls. It waits for all events, but at most a minute after sending the last.
func (p *part) run(w http.ResponseWriter, r *http.Request) {
	var l load
	if err := json.Unmarshal([]byte(r.FormValue("load")), &l); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	began, jobs, data := time.Now(), l.jobs(), make([]byte, l.Bytes)
	for _, j := range jobs {
		time.Sleep(time.Until(began.Add(j.at)))
		go post(l.To, http.Header{
			"Ce-Specversion": {"1.0"}, "Ce-Id": {fmt.Sprint(began.Add(j.at).UnixNano())}, "Ce-Source": {l.To}, "Ce-Type": {"job"},
			"Ce-Work": {fmt.Sprintf("%dns", j.work)}, "Content-Type": {"application/octet-stream"},
			"Connection": {"close"}, // so that all dispatchers get events
		}, data)
	}
	var all []call
	for end := time.Now().Add(time.Minute); len(latencies(all)) < len(jobs) && time.Now().Before(end); time.Sleep(time.Second) {
		p.mu.Lock()
		all, p.calls = append(all, slices.DeleteFunc(p.calls, func(c call) bool { return c.Due.Before(began) })...), nil
		p.mu.Unlock()
	}
	_ = json.NewEncoder(w).Encode(all) // the receiver notices a truncated answer
}

// post ignores errors, because an event that fails is counted as missing.
func post(to string, h http.Header, body []byte) {
	if r, err := http.NewRequest(http.MethodPost, to, bytes.NewReader(body)); err == nil {
		r.Header = h
		if resp, err := http.DefaultClient.Do(r); err == nil {
			resp.Body.Close()
		}
	}
}
