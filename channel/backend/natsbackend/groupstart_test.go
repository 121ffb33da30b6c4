package natsbackend

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// In a cluster, a consumer is visible before it has chosen its start sequence. A process that finds such a new group and
// publishes immediately must not lose records.
func TestWhatIsPublishedWhileAGroupIsMadeIsKept(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long: it provokes a race over a hundred times")
	}
	t.Parallel()
	config := Config{URL: "nats://" + strings.Join(brokertest.StartCluster(t).Addresses(), ",nats://")}
	maker, finder := connectTo(t, config), connectTo(t, config)
	const logs, records = 200, 4
	place := make(chan struct{}, 8)
	var working sync.WaitGroup
	for i := range logs {
		working.Go(func() {
			place <- struct{}{}
			defer func() { <-place }()
			name := fmt.Sprintf("ns/log-%d", i)
			if _, err := maker.EnsureLog(ctxOf(t), backend.Log{Name: name}); err != nil {
				t.Error(err)
				return
			}
			made := make(chan error, 1)
			go func() { made <- maker.EnsureGroup(ctxOf(t), name, backend.Group{Name: "g"}) }()
			e, err := finder.catalog.fetch(ctxOf(t), name)
			if err != nil {
				t.Error(err)
				return
			}
			for err = backend.ErrNotFound; errors.Is(err, backend.ErrNotFound); { // spin to catch the consumer as soon as it is visible
				_, err = finder.consumerInfo(ctxOf(t), e.shard, consumer(e.Incarnation, "g"))
			}
			if err == nil {
				err = finder.EnsureGroup(ctxOf(t), name, backend.Group{Name: "g"})
			}
			if err != nil {
				t.Error(err)
			}
			for range records {
				if err := finder.Publish(ctxOf(t), name, &backend.Record{Data: []byte("x")}); err != nil {
					t.Error(err)
				}
			}
			if err := <-made; err != nil {
				t.Error(err)
			}
		})
	}
	working.Wait()
	for i := range logs {
		name := fmt.Sprintf("ns/log-%d", i)
		await.For(t, name, func() error { // poll, because the server's count lags slightly behind a publish
			lag, err := finder.Lag(ctxOf(t), name, "g")
			if err == nil && lag.Records != records {
				err = fmt.Errorf("it has %d records, want %d", lag.Records, records)
			}
			return err
		})
	}
}
