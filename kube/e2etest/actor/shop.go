package main

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/kube/internal/ordershop"
)

// shop decides each order (approve, refuse or cancel) after ten seconds. If held is set, orders wait until POST /decide/N releases N.
type shop struct {
	ordershop.Shop
	held      bool
	decisions chan struct{}
}

func newShop() *shop {
	s := &shop{decisions: make(chan struct{})}
	s.Client, s.Every, s.Think = httpClient, 30*time.Millisecond, s.think
	return s
}

func (s *shop) think(ctx context.Context) {
	if !s.held {
		sleep.For(ctx, 10*time.Second)
		return
	}
	select {
	case <-s.decisions:
	case <-ctx.Done():
	}
}

func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	count, found := strings.CutPrefix(r.URL.Path, "/decide/")
	if !found {
		s.Shop.ServeHTTP(w, r)
		return
	}
	n, err := strconv.Atoi(count)
	if err != nil {
		http.Error(w, "want /decide/NUMBER", http.StatusNotFound)
		return
	}
	for range n {
		select {
		case s.decisions <- struct{}{}:
		case <-r.Context().Done():
			return
		}
	}
}
