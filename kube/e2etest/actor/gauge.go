package main

import (
	"net/http"
	"sync"
)

// gauge wraps a step's handler, and reports its call count and peak concurrency at GET /work.
type gauge struct {
	http.Handler

	mu          sync.Mutex
	calls, busy int
	peak        int // peak number of concurrent calls since the last GET /work
}

// ServeHTTP implements http.Handler.
func (g *gauge) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet && r.URL.Path == "/work" {
		g.mu.Lock()
		defer g.mu.Unlock()
		answer(w, map[string]int{"calls": g.calls, "most": g.peak})
		g.peak = g.busy
		return
	}
	if r.Method != http.MethodGet {
		g.add(1)
		defer g.add(-1)
	}
	g.Handler.ServeHTTP(w, r)
}

func (g *gauge) add(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.busy += n
	g.calls += max(n, 0)
	g.peak = max(g.peak, g.busy)
}
