package main

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
)

// shop serves the plain HTTP endpoints that the workflow calls.
type shop struct {
	server          http.Server
	charges, pianos atomic.Int64
	// shipsPiano is closed at the first request to ship a piano. That request hangs until its caller disconnects.
	shipsPiano chan struct{}
}

func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/charge":
		s.charges.Add(1)
	case "/ship/unicorn":
		http.Error(w, "out of stock", http.StatusConflict)
		return
	case "/ship/piano":
		if s.pianos.Add(1) == 1 {
			close(s.shipsPiano)
			<-r.Context().Done()
		}
	}
	service, _, _ := strings.Cut(r.URL.Path[1:], "/")
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, `{"id": %q}`, service+"-1")
}
