package main

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// Dispatchers that share a broker are shut down and replaced one by one. Since none is killed, no event may be lost or
// duplicated, and the other dispatchers must keep working.
func TestDispatchersThatAreScaledAwayLoseAndRepeatNothing(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(testing.TB) outside{"nats": startNATS, "kafka": startKafka} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			eachMode(t, func(t *testing.T, mode string) {
				if !long() && (name == "nats") == (mode == "Never") {
					t.Skip("with SIDESTEP_LONG=1: one mode on each broker is enough otherwise")
				}
				const there, clients = 3, 8
				events, rounds := scaled(500, 10_000), scaled(there, 20)
				arrived, calls := newLedger(), newPulse()
				steps := []*endpoint{startEndpoint(t, forward(t, calls)), startEndpoint(t, collect(t, calls, arrived))}
				yaml := sequenceYAML(mode, patient, steps...) + configYAML(start(t).config)
				key := filepath.Join(t.TempDir(), "key")
				all := make([]*installation, there)
				urls := make([]string, there)
				for i := range all {
					all[i] = install(t, yaml, "")
					all[i].args = []string{"--key", key}
					urls[i] = all[i].start(t)
				}
				first, longest := 0, time.Duration(0)
				for round := range rounds {
					leaves := all[round%there]
					sent := make([]*sender, there)
					for i, url := range urls { // includes the dispatcher that is stopping; refused events are retried
						sent[i] = send(t, url, first, events, clients)
						first += events
					}
					await.For(t, "events to be accepted", func() bool { return t.Failed() || sent[round%there].count.Load() > int64(events/4) })
					over := make(chan time.Duration)
					stop := make(chan struct{})
					go func() { over <- arrived.longestPause(stop) }()
					if status := leaves.terminate(t); status != 0 {
						t.Errorf("exit status %d after SIGTERM", status)
					}
					close(stop)
					longest = max(longest, <-over)
					leaves.start(t)
					for _, s := range sent {
						awaitAll(t, s, arrived)
					}
				}
				awaitQuiet(t, arrived)
				t.Logf("%s on %s: %d left, %d events, nothing arrived for %v at most", mode, name, rounds, first, longest)
				if n := arrived.duplicates(); n > 0 {
					t.Errorf("%d events came twice, although nothing was killed", n)
				}
				for _, one := range all {
					if n := one.stderr.count("not all that was in flight could be finished"); n > 0 {
						t.Errorf("%d times not all was finished within --drain", n)
					}
				}
			})
		})
	}
}

// longestPause watches until stop is closed, and returns the longest gap between arrivals.
func (l *ledger) longestPause(stop <-chan struct{}) (longest time.Duration) {
	for {
		longest = max(longest, l.quietFor())
		select {
		case <-time.After(time.Millisecond):
		case <-stop:
			return longest
		}
	}
}
