package schedule

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// site holds a backend and a payload store, shared by dispatchers that run one workflow in simulated time.
type site struct {
	t        *testing.T
	backend  *membackend.Backend
	payloads *faultstore.Store
	table    func() *channel.Table // each dispatcher needs its own copy
	midnight time.Time

	mu    sync.Mutex
	ended []int // due times of the finished runs, in minutes
}

func newSite(t *testing.T) *site {
	return &site{t: t, backend: membackend.New(membackend.Options{}), payloads: faultstore.New(memstore.New()), midnight: time.Now()}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (s *site) define(uid, metadata, schedule, tasks string) {
	p := must(workflow.Parse([]byte("document: {dsl: 1.0.3, namespace: ns, name: w, version: 1.0.0, metadata: {" + metadata + "}}\n" +
		"schedule: {" + schedule + "}\ndo: [" + tasks + "]")))
	s.table = func() *channel.Table {
		return &channel.Table{Channels: []*channel.Channel{{Namespace: "ns", Name: "w", Subscriptions: []*channel.Subscription{
			{UID: uid, Namespace: "ns", Name: "w", Workflow: &flow.Workflow{Definition: p.Text}},
		}}}}
	}
	c := s.table().Channels[0]
	must(s.backend.EnsureLog(s.t.Context(), c.Log()))
	if err := s.backend.EnsureGroup(s.t.Context(), c.LogName(), backend.Group{Name: uid}); err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) End(*channel.End) {}

func (s *site) Hop(h *channel.Hop) {
	if h.Halt == flow.RunCompleted || h.Leg == channel.ToStep && h.Final {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.ended = append(s.ended, int(must(time.Parse(time.RFC3339, h.Event.ID)).Sub(s.midnight).Minutes()))
	}
}

func (s *site) until(minute int) {
	time.Sleep(time.Until(s.midnight.Add(time.Duration(minute) * time.Minute)))
}

// dispatch runs a dispatcher between the two given minutes.
func (s *site) dispatch(from, to int, meanwhile func(context.Context, *channel.Dispatcher)) {
	s.until(from)
	key, sender := make([]byte, 32), egress.New(egress.Config{})
	defer sender.Close()
	room := must(claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": s.payloads}, Current: "main", Keys: must(claimcheck.NewKeys(key))}))
	d := must(channel.New(channel.Config{
		Backend: s.backend, Sender: sender, Key: key, Observer: s, Claims: must(channel.NewClaims(channel.ClaimsConfig{Room: room})),
	}))
	must(d.Apply(s.table()))
	ctx, stop := context.WithTimeout(s.t.Context(), time.Duration(to-from)*time.Minute)
	defer stop()
	meanwhile(ctx, d)
	<-ctx.Done()
	if err := d.Close(s.t.Context()); err != nil {
		s.t.Error(err)
	}
}

// run runs two dispatchers with schedulers between the two given minutes.
func (s *site) run(from, to int) {
	var both sync.WaitGroup
	defer both.Wait()
	for range 2 {
		scheduler := New(slog.New(slog.DiscardHandler))
		scheduler.Use(s.table())
		both.Go(func() { s.dispatch(from, to, scheduler.Run) })
	}
}

func TestWhichTimesHaveRuns(t *testing.T) {
	const quick, tenth = "a: {set: {a: 1}}", "cron: '*/10 * * * *'"
	for name, c := range map[string]struct {
		story func(*site)
		want  []int
	}{
		"the latest missed time is made up once, and none from before the workflow": {func(s *site) {
			s.run(11, 12)
			s.run(45, 46)
			s.run(47, 51)
		}, []int{40, 50}},
		"a resumed workflow makes up only its latest time": {func(s *site) {
			scheduler, paused := New(slog.New(slog.DiscardHandler)), s.table()
			scheduler.Use(s.table())
			paused.Channels[0].Subscriptions[0].Paused = true
			s.dispatch(1, 41, func(ctx context.Context, d *channel.Dispatcher) {
				must(d.Apply(paused))
				time.AfterFunc(34*time.Minute, func() { must(d.Apply(s.table())) })
				scheduler.Run(ctx, d)
			})
		}, []int{30, 40}},
		"a time is made up for an hour": {func(s *site) {
			s.define("a", "", "cron: '0 3 * * *'", quick)
			s.run(0, 1)
			s.run(241, 242)
			s.run(1440+239, 1440+241)
		}, []int{1440 + 180}},
		"the payload store comes back after the dispatchers": {func(s *site) {
			s.run(1, 2)
			s.payloads.Down(errors.New("away"))
			time.AfterFunc(11*time.Minute, func() { s.payloads.Down(nil) })
			s.run(11, 15)
		}, []int{10}},
		"an older build has followed the schedule": {func(s *site) {
			s.dispatch(10, 11, func(ctx context.Context, d *channel.Dispatcher) {
				must(0, d.StartScheduled(ctx, "ns/w", time.Now(), time.Now().Add(10*time.Minute)))
			})
			s.run(35, 36)
		}, []int{10, 30}},
		"another workflow has the name": {func(s *site) {
			s.run(9, 11)
			s.define("b", "", tenth, quick)
			s.run(25, 31)
		}, []int{10, 30}},
		"the schedule is edited during the stop": {func(s *site) {
			s.run(1, 2)
			s.define("a", "", "cron: '5,15 * * * *'", quick)
			s.run(11, 16)
		}, []int{15}},
		"the workflow was removed meanwhile": {func(s *site) {
			scheduler := New(slog.New(slog.DiscardHandler))
			scheduler.Use(s.table())
			time.AfterFunc(11*time.Minute, func() { scheduler.Use(&channel.Table{}) })
			s.dispatch(9, 12, scheduler.Run)
			s.run(25, 31)
		}, []int{10, 30}},
		"runs overlap": {func(s *site) {
			s.define("a", "", tenth, "a: {wait: PT12M}")
			s.run(9, 43)
		}, []int{10, 20, 30}},
		"a time is skipped while the last run lasts, and not made up": {func(s *site) {
			s.define("a", "sidestep.dev/overlap: skip", tenth, "a: {wait: PT12M}")
			s.run(9, 15)
			s.run(16, 24)
			s.run(25, 43)
		}, []int{10, 30}},
		"after counts from the end, through restarts": {func(s *site) {
			s.define("a", "", "after: PT10M", "a: {wait: PT3M}")
			s.run(0, 1)
			s.run(2, 5)
			s.run(6, 20)
			s.run(200, 204)
		}, []int{0, 13, 26}},
		"a dead letter has ended": {func(s *site) {
			s.define("a", "", "after: PT2M", "a: {set: '${ error }'}")
			s.run(0, 5)
		}, []int{0, 2, 4}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t)
				s.define("a", "", tenth, quick)
				if c.story(s); !slices.Equal(s.ended, c.want) {
					t.Errorf("the runs of the minutes %v have ended, want %v", s.ended, c.want)
				}
			})
		})
	}
}

func TestARunThatSleepsForSecondsIsListedAsDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.define("a", "", "every: PT1H", "rest: {wait: PT3S}")
		s.dispatch(0, 1, func(ctx context.Context, d *channel.Dispatcher) {
			must(0, d.StartScheduled(ctx, "ns/w", time.Now(), time.Now().Add(time.Hour)))
			for range 3 {
				time.Sleep(900 * time.Millisecond)
				if runs := must(d.Runs(ctx, channel.RunChoice{})); len(runs) != 1 || runs[0].Waits != channel.ForDelay || !slices.Equal(runs[0].Tasks, []string{"rest"}) {
					t.Errorf("got %+v", runs)
				}
			}
		})
	})
}
