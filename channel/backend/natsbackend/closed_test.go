package natsbackend

import (
	"errors"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// Publish adds a log's missing subject to the stream. Doing so must not reopen a log that is concurrently sealed or deleted.
func TestAPublisherDoesNotOpenALogThatIsClosedMeanwhile(t *testing.T) {
	t.Parallel()
	for state, want := range map[state]error{sealed: backend.ErrSealed, deleting: backend.ErrNotFound} {
		t.Run(string(state), func(t *testing.T) {
			t.Parallel()
			server := startServer(t, ServerConfig{})
			b, other := connectTo(t, Config{Server: server}), connectTo(t, Config{Server: server})
			log := makeLog(t, b, false, "g")
			e, err := other.catalog.fetch(ctxOf(t), log)
			if err != nil {
				t.Fatal(err)
			}
			s := &b.shards[e.shard]
			if err := s.remove(ctxOf(t), e.subject); err != nil {
				t.Fatal(err)
			}
			server.shards[e.shard].Lock()
			done := make(chan error, 1)
			go func() { done <- b.Publish(ctxOf(t), log, &backend.Record{Data: []byte("late")}) }()
			await.For(t, "the publisher to add the subject", func() error {
				s.mu.Lock()
				defer s.mu.Unlock()
				if !s.busy {
					return errors.New("it does not")
				}
				return nil
			})
			e.State = state
			_, err = other.catalog.write(ctxOf(t), e)
			server.shards[e.shard].Unlock()
			if err != nil {
				t.Fatal(err)
			}
			select {
			case err := <-done:
				wantError(t, "Publish", err, want)
			case <-time.After(testTimeout):
				t.Fatal("Publish does not return")
			}
			// A publisher with a stale catalog entry must still be rejected.
			if err := other.publisher.publish(ctxOf(t), e, &backend.Record{Data: []byte("later")}); !errors.Is(err, errNoResponders) {
				t.Errorf("the log takes records again: %v", err)
			}
		})
	}
}
