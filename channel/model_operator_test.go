package channel_test

import (
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
)

// This file simulates an operator who pauses steps, moves logs between backends and deletes flows. Pauses and moves run in the
// background, so that they overlap with changes to flows and with process kills.

// pauseSome pauses a third of the subscriptions for a while.
func (s *modelSystem) pauseSome(r *rand.Rand, lasts time.Duration) {
	var names []string
	s.change(func() {
		for _, c := range s.served.Channels {
			for _, sub := range c.Subscriptions {
				if r.IntN(3) == 0 {
					names = append(names, sub.FullName())
					s.paused[sub.FullName()]++
				}
			}
		}
	})
	s.tell("paused: %v", names)
	s.beside.Go(func() {
		time.Sleep(lasts)
		s.tell("resumed: %v", names)
		s.change(func() {
			for _, name := range names {
				s.paused[name]--
			}
		})
	})
}

// moveAll starts moving all logs to the other backend.
func (s *modelSystem) moveAll() {
	s.control.Lock()
	defer s.control.Unlock()
	if s.home = map[string]string{"a": "b", "b": "a"}[s.home]; s.moving {
		return
	}
	s.moving = true
	s.beside.Go(func() {
		for began := time.Now(); !s.moveOn(); time.Sleep(max(200*time.Millisecond, time.Since(began)/8)) {
			if time.Since(began) > time.Hour {
				s.t.Errorf("the move to %s does not end: %+v", s.home, s.places)
				return
			}
		}
	})
}

// moveOn advances the move of each log by one step, and reports whether all moves are complete.
func (s *modelSystem) moveOn() (done bool) {
	s.control.Lock()
	channels, home := s.served.Channels, s.home
	done = !s.removal.held // not done while deleted flows are out of the table: the loop below misses their logs
	s.control.Unlock()
	for _, c := range channels {
		if at := s.admin.Place(c.LogName()); at.Home != home || at.Moving() {
			done = false
			s.moveLog(c, home)
		}
	}
	s.control.Lock()
	defer s.control.Unlock()
	s.moving = !done || home != s.home
	return !s.moving
}

func (s *modelSystem) moveLog(c *channel.Channel, to string) {
	joined := true
	s.set(func() {
		joined = !slices.ContainsFunc(s.processes, func(p *modelProcess) bool { return p != nil && !p.backend.Joined(c.LogName()) })
	})
	if !joined {
		return
	}
	var groups []string
	for _, sub := range c.Subscriptions {
		if groups = append(groups, sub.UID); sub.Paused && s.admin.CarryHeld(s.t.Context(), c.Log(), sub.UID, channel.HeldPurpose) != nil {
			return
		}
	}
	if next, err := s.admin.Step(s.t.Context(), c.Log(), groups, to); err == nil && !next.Equal(s.admin.Place(c.LogName())) {
		s.tell("%s is at %+v", c.LogName(), next)
		s.control.Lock()
		defer s.control.Unlock()
		s.place(c.LogName(), next)
	}
}

// place tells all processes which backend a log is on. The caller must hold s.control.
func (s *modelSystem) place(log string, p swapbackend.Place) {
	s.places[log] = p
	s.must(s.admin.Set(log, p))
	for _, process := range s.processes {
		if process != nil {
			s.must(process.backend.Set(log, p))
		}
	}
}

// modelRemoval describes which flows are being deleted, and the stage of their deletion.
type modelRemoval struct {
	draining, held bool
	outermost      bool // delete only the flows that no other flow calls
}

// applyTo marks the channels of deleted flows in t as draining. If m.held is set, it removes them from t.Channels.
func (m modelRemoval) applyTo(t *channel.Table) {
	called := make(map[string]bool)
	for _, outer := range t.Channels {
		for _, sub := range outer.Subscriptions {
			if i := slices.IndexFunc(t.Channels, func(c *channel.Channel) bool { return c.LogName() == sub.Calls }); i >= 0 && m.outermost {
				called[t.Channels[i].Subscriptions[0].Part.Flow] = true
			}
		}
	}
	t.Channels = slices.DeleteFunc(t.Channels, func(c *channel.Channel) bool {
		if len(c.Subscriptions) > 0 && called[c.Subscriptions[0].Part.Flow] {
			return false
		}
		c.Draining = c.Draining || m.draining
		if m.held && m.outermost {
			t.Held = append(t.Held, c)
		}
		return m.held
	})
}

// deleteFlows deletes flows and lets them drain briefly. Their remaining events then stay undelivered for the given duration.
// Finally it applies the flows again, sometimes with different steps.
func (s *modelSystem) deleteFlows(r *rand.Rand, lasts time.Duration) {
	removal, onCluster := modelRemoval{draining: true, outermost: r.IntN(2) == 0}, false
	s.set(func() { s.deleted = true })
	defer s.set(func() { s.deleted = false })
	var former *channel.Table
	s.change(func() {
		// With a Broker, stop delivery at once instead of draining: a draining Trigger would miss answers that the model expects.
		removal.held = slices.ContainsFunc(s.served.Channels, func(c *channel.Channel) bool { return c.Broker })
		s.readUpTo(len(s.versions))
		former, s.removal = s.served, removal
		onCluster = r.IntN(2) == 0 && !removal.outermost && !s.moving && !s.storeWasDown && lasts > time.Second
	})
	s.tell("deleted: %+v; on a cluster: %v", removal, onCluster)
	time.Sleep(time.Duration(r.IntN(3)) * time.Second)
	s.tell("held")
	s.change(func() { s.removal.held = true })
	time.Sleep(lasts)
	if r.IntN(2) == 0 && !removal.outermost {
		s.change(func() {
			s.addVersion(s.history.Edit(r))
			s.readUpTo(len(s.versions))
		})
	}
	if onCluster {
		s.returnWithNewUIDs(former)
	} else {
		s.change(func() { s.removal = modelRemoval{} })
	}
	s.tell("applied again")
}

// returnWithNewUIDs recreates deleted flows with new UIDs, as the Kubernetes controller does. It moves each old subscription's
// records to a paused channel, and from there to the new subscription of the same name.
func (s *modelSystem) returnWithNewUIDs(former *channel.Table) {
	ctx, held := s.t.Context(), make(map[string]records.Group)
	for _, c := range former.Channels {
		for _, sub := range c.Subscriptions {
			to := records.Group{Log: c.Namespace + "/held-" + sub.UID, Name: sub.UID}
			s.control.Lock()
			s.place(to.Log, swapbackend.Place{Home: s.home})
			s.control.Unlock()
			_, err := s.admin.EnsureLog(ctx, backend.Log{Name: to.Log})
			s.must(err)
			s.must(s.admin.EnsureGroup(ctx, to.Log, backend.Group{Name: to.Name}))
			s.must((&records.Move{From: records.Group{Log: c.LogName(), Name: sub.UID}, To: to}).Run(ctx, s.admin))
			held[c.LogName()+" "+sub.Name] = to
		}
		s.must(s.admin.DeleteLog(ctx, c.LogName()))
	}
	var now *channel.Table
	s.change(func() {
		s.removal, s.generation, s.holding = modelRemoval{}, s.generation+1, slices.Collect(maps.Values(held))
		for _, c := range former.Channels {
			delete(s.places, c.LogName())
		}
		now = s.table()
	})
	var moved []string
	for _, c := range now.Channels {
		for _, sub := range c.Subscriptions {
			from, was := held[c.LogName()+" "+sub.Name]
			if !was {
				continue
			}
			back := records.Move{From: from, To: records.Group{Log: c.LogName(), Name: sub.UID}, Purpose: channel.HeldPurpose}
			s.must(back.Run(ctx, s.admin))
			moved = append(moved, from.Log)
		}
	}
	time.Sleep(3 * time.Second) // the paused channels keep the old UIDs until the controller deletes them
	s.change(func() { s.holding = nil })
	for _, log := range moved {
		s.must(s.admin.DeleteLog(ctx, log))
	}
}

// believes reports whether an HTTP status is final. If not, the request must be retried once the deleted flow is back. The test
// fails if a callback link accepts an answer after responding 410. wasDeleted is the value of s.deleted when the request began.
func (s *modelSystem) believes(path string, status int, wasDeleted bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	deleted := wasDeleted || s.deleted
	if !strings.HasPrefix(path, channel.LateAnswerPath) {
		return !deleted || status != http.StatusNotFound
	}
	if status == http.StatusAccepted && s.gone[path] && !s.storeWasDown {
		s.t.Errorf("a link has answered 410 while its flow was deleted, and takes an answer now")
	}
	if status == http.StatusGone && deleted {
		s.gone[path] = true
		return false
	}
	return true
}
