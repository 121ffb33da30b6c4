package channel_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest/kafkatest"
)

// TestEventsFindTheirStepAfterEditsOnRealBrokers is TestEventsFindTheirStepInAnySimulatedEdit on NATS and on Kafka.
// Time is real here, so the histories go in rounds whose outcome does not depend on it: events come to rest, the
// flow is edited once, and all goes on. SIDESTEP_SEEDS=N runs N histories on each broker.
func TestEventsFindTheirStepAfterEditsOnRealBrokers(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long: it starts brokers")
	}
	t.Parallel()
	histories := uint64(3)
	if n, err := strconv.ParseUint(os.Getenv("SIDESTEP_SEEDS"), 10, 64); err == nil {
		histories = n
	}
	nats := "nats://" + brokertest.Start(t).Address
	for name, connect := range map[string]func(t *testing.T, prefix string) (backend.Backend, error){
		"NATS": func(t *testing.T, prefix string) (backend.Backend, error) {
			return natsbackend.Connect(t.Context(), natsbackend.Config{URL: nats, Prefix: prefix, Streams: 2})
		},
		"Kafka": func(t *testing.T, prefix string) (backend.Backend, error) {
			return kafkabackend.Connect(t.Context(), kafkabackend.Config{Brokers: []string{kafkatest.Shared(t).Address}, Prefix: prefix})
		},
	} {
		for i := range histories {
			seed := 2 + i // a Parallel, a Sequence, a Sequence with the order of keys, and so on
			t.Run(fmt.Sprint(name, " ", seed), func(t *testing.T) {
				t.Parallel()
				b, err := connect(t, "e"+strings.ToLower(rand.Text()[:8]))
				if err != nil {
					t.Fatal(err)
				}
				w := newWorld(t, func(c *channel.Config) { c.Backend = b })
				w.backend = b
				defer func() {
					w.stop()
					if err := b.Close(context.Background()); err != nil {
						t.Error(err)
					}
				}()
				e := newEdits(w, seed, 1100*time.Millisecond) // too long to wait in memory
				for round := range 2 {
					e.round(round == 1)
				}
			})
		}
	}
}

// round has events wait at a step that is down, at one that is paused, and be dead letters; one may wait for its
// time. Then it edits the flow, lets all go on, and sends events again.
func (e *edits) round(delay bool) {
	for _, code := range []int{0, 400, 500, 0} {
		n := e.r.IntN(len(e.flow))
		switch {
		case code != 0:
			e.answer(map[string]int{e.flow[n].step: code})
		case len(e.waiting) > 0:
			e.paused[n] = true
			e.note("paused: %v", e.paused)
			e.use()
		}
		e.post(0)
		e.post(0)
		e.rest()
	}
	const later = 6 * time.Second
	posted := time.Now()
	if delay {
		e.post(later)
	}
	e.edit()
	if delay && time.Since(posted) > later-time.Second {
		e.t.Skip("the machine was too busy to edit the flow before an event was due")
	}
	// Retries go on meanwhile, and reach the replacement of a failing step. So the flow is at rest
	// only when each event has had its turn since the edit.
	e.allTurns()
	e.answer(nil)
	clear(e.paused)
	e.use()
	e.allTurns()
	e.redriveAll()
	e.rest()
	e.replaySome()
	e.rest()
}

// allTurns waits until each waiting event has had its turn.
func (e *edits) allTurns() {
	e.t.Helper()
	for i := range e.waiting {
		e.waiting[i].due = time.Time{}
	}
	e.turns(func(journey) bool { return true })
	e.rest()
}

// answer has some steps answer with a status, and all others well.
func (e *edits) answer(trouble map[string]int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	clear(e.trouble)
	maps.Copy(e.trouble, trouble)
	e.note("trouble: %v", e.trouble)
}

// rest waits until each event has come as far as it is expected to, and is stored there.
func (e *edits) rest() {
	e.t.Helper()
	for end := time.Now().Add(3 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		differs := e.differs()
		if differs == "" {
			return
		}
		if time.Now().After(end) {
			e.t.Error(differs)
			e.fail()
		}
	}
}

// differs returns what is not as it is expected to be, "" for nothing.
func (e *edits) differs() string {
	if e.d.Observed() != e.d.Epoch() {
		return "a former table is in use"
	}
	e.mu.Lock()
	got := maps.Clone(e.got)
	e.mu.Unlock()
	if !maps.Equal(got, e.want) {
		return fmt.Sprintf("steps had\n%v, want\n%v", got, e.want)
	}
	for _, j := range e.waiting {
		tried := func(c call) bool { return c.event.ID == j.id && c.event.Type == j.path }
		if !j.ready && j.at.steps != nil && !slices.ContainsFunc(e.called(j.at.steps[j.at.n]), tried) {
			return fmt.Sprintf("%+v was not tried", j)
		}
	}
	var groups []channel.Group
	for n := range e.removed {
		groups = append(groups, channel.Group{Log: fmt.Sprint("ns/c", n), UID: fmt.Sprint("u", n)})
		if e.parallel {
			groups = append(groups, channel.Group{Log: "ns/p", UID: fmt.Sprint("f", n)})
		}
	}
	left, err := channel.BacklogOf(e.t.Context(), e.backend, groups...)
	delivered := 0
	for _, some := range e.delivered {
		delivered += len(some)
	}
	// An event whose step was removed becomes a dead letter when its turn comes, which may be before it is expected to.
	if err != nil || int(left.Unsettled.Records+left.Kept.Records) != len(e.waiting)+len(e.dead) || int(left.Retained.Records) != delivered {
		return fmt.Sprintf("the broker has %+v, %v; want %d waiting, %d dead and %d delivered", left, err, len(e.waiting), len(e.dead), delivered)
	}
	letters := e.letters(channel.DeadLetterQuery{Limit: 1000})
	for _, j := range e.dead {
		at := fmt.Sprintf("ns/%c%d", "fs"[j.at.part], j.at.n)
		if !slices.ContainsFunc(letters, func(l channel.DeadLetter) bool { return l.ID == j.id && l.Subscription == at }) {
			return fmt.Sprintf("%+v is not among the dead letters %+v", j, letters)
		}
	}
	return ""
}
