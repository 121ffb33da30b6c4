package channel_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/ingress"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/testing/flowmodel"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Random trees of Sequences, Parallels, joins, Triggers, late answers and nested flows do what a sequential interpreter
// says, with one or two dispatchers, while those are killed and stopped, flows are edited, orders are posted twice and
// cancelled, and the backend or the payload store is away.
func TestFlowsDoWhatTheModelSays(t *testing.T) {
	n := uint64(200)
	if raceEnabled || testing.Short() {
		n = 30
	}
	simulate(t, n, func(t *testing.T, seed uint64) {
		h := flowmodel.New(flowmodel.Options{Seed: seed, Server: "http://steps", Tick: 200 * time.Millisecond, Patience: time.Hour, Simulated: true})
		s := newModelSystem(t, h, 1+int(seed%2))
		defer s.stop()
		if err := h.Run(s); err != nil {
			t.Error(err)
		}
	})
}

// modelSystem is dispatchers with their ingress, on a backend and a payload store in memory.
type modelSystem struct {
	t              *testing.T
	steps          http.Handler
	store          *membackend.Store
	admin          *membackend.Backend
	memoryPayloads *memoryPayloads
	versions       []*manifest.Set // of the flows, the newest last

	mu        sync.Mutex
	processes []*modelProcess // nil while it is away
	requests  int
	away      bool // the backend
	dropsAcks bool
}

type modelProcess struct {
	*channel.Dispatcher
	memory  *membackend.Backend
	vault   *faultstore.Store
	ingress *ingress.Handler
	life    context.Context
	die     context.CancelFunc
}

func newModelSystem(t *testing.T, steps http.Handler, processes int) *modelSystem {
	s := &modelSystem{t: t, steps: steps, store: membackend.NewStore(membackend.Options{}), memoryPayloads: newMemoryPayloads(t), processes: make([]*modelProcess, processes)}
	s.admin = s.store.Connect()
	for i := range s.processes {
		s.start(i)
	}
	return s
}

func (s *modelSystem) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// tell prints the story of a history that SIDESTEP_SEED has chosen.
func (s *modelSystem) tell(format string, args ...any) {
	if os.Getenv("SIDESTEP_SEED") != "" {
		s.t.Log(time.Now().Format("04:05.00"), fmt.Sprintf(format, args...))
	}
}

type modelObserver struct {
	*modelSystem
	process int
}

func (o modelObserver) Hop(h *channel.Hop) {
	o.tell("%d: %s, %s, %v to %s: %d %v", o.process, flow.RunOf(h.Event).ID, h.Channel.Name, h.Leg, h.Dest, h.Result.Status, h.Result.Err)
}

func (o modelObserver) End(e *channel.End) { o.tell("%d: %s, %v", o.process, e.Log, e.Ending) }

func (s *modelSystem) start(i int) {
	s.tell("%d starts", i)
	p := &modelProcess{memory: s.store.Connect(), vault: faultstore.New(s.memoryPayloads.vault)}
	p.life, p.die = context.WithCancel(context.Background())
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	s.must(err)
	room, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": p.vault}, Current: "main", Keys: keys, TTL: payloadTTL})
	s.must(err)
	claims, err := channel.NewClaims(claimsConfig(room, linkTTL))
	s.must(err)
	memory := budget.New(64 << 20)
	p.Dispatcher, err = channel.New(channel.Config{
		Backend: faultbackend.New(p.memory, s.fault), Sender: modelSender{s.steps, p.life}, Claims: claims, Budget: memory, Key: make([]byte, 32),
		Observer: modelObserver{s, i},
	})
	s.must(err)
	p.ingress = &ingress.Handler{Dispatcher: p.Dispatcher, Budget: memory, MaxEventBytes: 1 << 20, Payloads: claims}
	if len(s.versions) > 0 {
		_, err = p.Apply(s.table())
		s.must(err)
	}
	s.set(func() { s.processes[i] = p })
}

func (s *modelSystem) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *modelSystem) fault(c faultbackend.Call) (f faultbackend.Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.away && c.Op == faultbackend.Publish:
		f = faultbackend.Fault{Do: faultbackend.Fail, Err: backend.ErrUnavailable}
	case s.dropsAcks && c.Op == faultbackend.Ack:
		f.Do = faultbackend.Drop
	}
	return f
}

func (s *modelSystem) end(i int, kill bool) {
	s.tell("%d ends; killed: %v", i, kill)
	p := s.processes[i]
	s.set(func() { s.processes[i] = nil })
	if kill {
		p.die()
		p.memory.Kill()
		p.vault.Down(claimcheck.ErrUnavailable)
	}
	ctx, cancel := context.WithTimeout(p.life, time.Minute)
	defer cancel()
	if err := p.Close(ctx); !kill {
		s.must(errors.Join(err, p.memory.Close(ctx)))
	}
	p.die()
}

func (s *modelSystem) stop() {
	for i := range s.processes {
		s.end(i, false)
	}
	time.Sleep(2 * time.Minute) // for notes that are stored in the background
}

// table returns the table of the newest flows, with the channels that only former versions had as draining.
func (s *modelSystem) table() *channel.Table {
	all := new(channel.Table)
	for i, set := range slices.Backward(s.versions) {
		table, _, err := set.Table(manifest.TableOptions{UID: func(kind, namespace, name string) string { return kind + "-" + namespace + "-" + name }})
		s.must(err)
		for _, c := range table.Channels {
			if !slices.ContainsFunc(all.Channels, func(newer *channel.Channel) bool { return newer.LogName() == c.LogName() }) {
				c.Draining, all.Channels = i < len(s.versions)-1, append(all.Channels, c)
			}
		}
	}
	return all
}

func (s *modelSystem) Apply(yaml string) {
	s.tell("the flows are\n%s", yaml)
	set, err := manifest.Parse("model.yaml", []byte(yaml))
	s.must(err)
	s.versions = append(s.versions, set)
	for i, p := range s.processes {
		table := s.table()
		for _, c := range table.Channels {
			if i > 0 {
				break
			}
			_, err := s.admin.EnsureLog(s.t.Context(), c.Log())
			s.must(err)
			for _, sub := range c.Subscriptions {
				s.must(s.admin.EnsureGroup(s.t.Context(), c.LogName(), backend.Group{Name: sub.UID}))
			}
		}
		_, err := p.Apply(table)
		s.must(err)
	}
}

func (s *modelSystem) Do(r *http.Request) (*http.Response, error) {
	var p *modelProcess
	s.set(func() {
		s.requests++
		p = s.processes[s.requests%len(s.processes)]
	})
	if p == nil {
		return nil, errDied
	}
	w := httptest.NewRecorder()
	p.ingress.ServeHTTP(w, r.WithContext(p.life))
	return w.Result(), p.life.Err()
}

func (s *modelSystem) Disturb(r *rand.Rand) {
	i, pause := r.IntN(len(s.processes)), []time.Duration{0, time.Second, 11 * time.Second, 2 * time.Minute}[r.IntN(4)]
	how := r.IntN(6)
	switch s.tell("disturbance %d for %v", how, pause); how {
	case 0:
		s.set(func() { s.away = true })
		time.Sleep(min(pause, 20*time.Second))
		s.set(func() { s.away = false })
	case 1:
		s.memoryPayloads.vault.Down(claimcheck.ErrUnavailable)
		time.Sleep(min(pause, 20*time.Second))
		s.memoryPayloads.vault.Down(nil)
	default:
		if how > 3 { // records come again whose outcomes are stored
			s.set(func() { s.dropsAcks = true })
			time.Sleep(time.Second)
			s.set(func() { s.dropsAcks = false })
			for other := range s.processes {
				if other != i {
					s.end(other, true)
					defer s.start(other)
				}
			}
		}
		s.end(i, how > 2)
		time.Sleep(pause)
		s.start(i)
	}
}

func (s *modelSystem) Cancel(source, id string) bool {
	mark, err := s.processes[0].Cancel(s.t.Context(), channel.RunChoice{Source: source, ID: id})
	if several := (*channel.SeveralRunsError)(nil); errors.Is(err, channel.ErrNoRun) || errors.As(err, &several) {
		return false
	}
	s.must(err)
	for _, p := range s.processes[1:] {
		s.must(p.LearnCancellation(s.t.Context(), mark.Namespace, mark.Entry))
	}
	return true
}

func (s *modelSystem) Redrive() {
	s.must(s.processes[0].Redrive(s.t.Context(), channel.LetterChoice{}, 0, func(channel.LetterProgress) {}))
}

func (s *modelSystem) Runs() (all []flowmodel.Stay) {
	runs, err := s.processes[0].Runs(s.t.Context(), channel.RunChoice{})
	s.must(err)
	for _, r := range runs {
		stay := flowmodel.Stay{ID: r.Run.ID, Step: r.Step.FullName(), Reason: fmt.Sprint(r.Waits, r.Missing), DeadLetter: r.Letter != nil}
		if stay.AtTrigger = r.Waits == channel.ForParts && r.Step.Channel.Trigger != nil; stay.DeadLetter {
			stay.Reason = r.Letter.Reason
		}
		all = append(all, stay)
	}
	return all
}

// modelSender calls the model's steps without a network.
type modelSender struct {
	steps http.Handler
	life  context.Context
}

func (m modelSender) Send(ctx context.Context, r *egress.Request, _ egress.Format, _ time.Duration) egress.Result {
	data, err := dataOf(r.Event)
	if err := errors.Join(err, m.life.Err(), ctx.Err()); err != nil {
		return egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrPayload, err)}
	}
	request, w := httptest.NewRequest(http.MethodPost, r.Target.URL, bytes.NewReader(data)), httptest.NewRecorder()
	event.AppendHTTPHeader(request.Header.Add, r.Event)
	request.Header.Set("Idempotency-Key", r.IdempotencyKey)
	m.steps.ServeHTTP(w, request)
	if err := m.life.Err(); err != nil {
		<-ctx.Done() // a process that is killed does nothing more
		return egress.Result{Err: err}
	}
	if w.Code >= http.StatusBadRequest {
		return status(w.Code, "")(r)
	}
	var fields []event.Attribute
	for name := range w.Header() {
		fields = append(fields, event.Attribute{Name: name, Value: w.Header().Get(name)})
	}
	answer, _ := event.FromFields(fields, w.Body.Bytes()) // nil if there is none
	return egress.Result{Status: w.Code, Reply: answer}
}
