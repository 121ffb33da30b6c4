package ingress_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"runtime"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/ingress"
)

// Serve must return even if Shutdown is called right as it starts, as happens when a new process is stopped at once.
func TestShutdownDoesNotMissAServeThatHasJustBegun(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	for i := range 1000 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := ingress.NewServer(f.handler, nil)
		s.HandleLinks("/links/", http.NotFoundHandler())
		done := make(chan error, 1)
		go func() { done <- s.Serve(l) }()
		for range i % 20 { // vary the timing of the race between Shutdown and Serve
			runtime.Gosched()
		}
		if err := s.Shutdown(ctx); err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-done:
			if err != nil {
				t.Fatal(err)
			}
		case <-ctx.Done():
			t.Fatal("it serves after Shutdown")
		}
		if err := l.Close(); !errors.Is(err, net.ErrClosed) {
			t.Fatalf("the listener was left open: %v", err)
		}
	}
}
