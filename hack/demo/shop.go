package main

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
)

// shop is the plain HTTP services that the workflow calls.
type shop struct {
	server          http.Server
	charges, pianos atomic.Int64
	// shipsPiano is closed by the first call for a piano, which lasts until its caller is gone.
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
