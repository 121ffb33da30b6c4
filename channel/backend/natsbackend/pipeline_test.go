package natsbackend

import (
	"context"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestPipelinedRecordsAreStoredInOrder(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{URL: "nats://" + runConfigured(t, `listen: ADDRESS, jetstream: {store_dir: "FOLDER"}`)})
	log, records := makeLog(t, b, false, "g"), numbered("r", 500)
	var all sync.WaitGroup
	for _, data := range records {
		sent, signal := context.WithCancel(ctxOf(t))
		all.Go(func() {
			defer signal()
			if err := b.Publish(backend.Pipelined(t.Context(), signal), log, &backend.Record{Key: "k", Data: []byte(data)}); err != nil || sent.Err() == nil {
				t.Errorf("%s was not reported as sent: %v", data, err)
			}
		})
		<-sent.Done()
	}
	all.Wait()
	sub := subscribe(t, b, log, "g", backend.Options{Window: 1, Buffer: 1})
	await.For(t, "unread records", func() bool {
		lag, err := b.Lag(ctxOf(t), log, "g")
		return err == nil && lag.Unread > 0 && lag.Unread < lag.Records
	})
	for _, want := range records {
		if d := receive(t, sub); sub.Ack(d) != nil || string(d.Data) != want {
			t.Fatalf("got %.10s, want %.10s", d.Data, want)
		}
	}
}
