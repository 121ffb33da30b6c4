//go:build !lean

package join_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// TestMain lets the test binary also run as a broker subprocess.
func TestMain(m *testing.M) {
	if brokertest.IsBroker() {
		os.Exit(brokertest.Serve())
	}
	m.Run()
}

func TestAJournalShrinksAroundItsWaitingPartsOnEachBroker(t *testing.T) {
	for name, connect := range map[string]func(*testing.T) (backend.Backend, error){
		"nats": func(t *testing.T) (backend.Backend, error) {
			return natsbackend.Connect(t.Context(), natsbackend.Config{URL: "nats://" + brokertest.Start(t).Address})
		},
		"kafka": func(t *testing.T) (backend.Backend, error) {
			cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
			if err != nil {
				return nil, err
			}
			t.Cleanup(cluster.Close)
			return kafkabackend.Connect(t.Context(), kafkabackend.Config{Brokers: cluster.ListenAddrs()})
		},
	} {
		t.Run(name, func(t *testing.T) {
			b, err := connect(t)
			if err != nil {
				t.Fatal(err)
			}
			defer b.Close(context.Background())
			f := newFixtureOn(t, b)
			shrinksTo := func(records int64) {
				t.Helper()
				await.For(t, "the journal to be trimmed", func() error {
					err := errors.Join(f.CatchUp(t.Context()), f.Trim(t.Context(), 0))
					lag, failed := b.Lag(t.Context(), journalLog, "u")
					if failed != nil || lag.Records != records {
						return fmt.Errorf("%d records are left, want %d: %v", lag.Records, records, errors.Join(err, failed))
					}
					return nil
				})
			}
			f.add("slow", 0)
			for i := range 600 {
				f.add(fmt.Sprint(i), 0)
				f.finish(f.add(fmt.Sprint(i), 1))
			}
			shrinksTo(1)
			f.open()
			f.wantKeys(1)
			if got := f.finish(f.add("slow", 1)); !slices.Equal(got, []string{"slow/0", "slow/1"}) {
				t.Errorf("joined %v", got)
			}
			shrinksTo(0)
		})
	}
}
