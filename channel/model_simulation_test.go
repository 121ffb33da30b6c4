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
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/ingress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	runhistory "github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/flowmodel"
	"github.com/sidestep-dev/sidestep/internal/testing/historytest"
	flownames "github.com/sidestep-dev/sidestep/sequence"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// This test runs random trees of Sequences, Parallels, joins, Triggers, late answers and nested flows, and compares the results
// with a sequential interpreter's. Meanwhile dispatchers are killed and stopped, flows change, events are posted twice and runs
// cancelled, the backend or the payload store is down, and an operator intervenes (see model_operator_test.go).
func TestDispatcher_FlowsDoWhatTheModelSays(t *testing.T) {
	n := uint64(200)
	if RaceEnabled || testing.Short() {
		n = 30
	}
	history := func(t *testing.T, seed uint64) {
		h := flowmodel.New(flowmodel.Options{Seed: seed, Server: "http://steps", Tick: 200 * time.Millisecond, Patience: time.Hour, Simulated: true, Recorded: seed%3 > 0})
		s := newModelSystem(t, h, 1+int(seed%2))
		s.storesTables = seed%4 < 2
		defer s.stop()
		if err := h.Run(s); err != nil {
			t.Error(err)
		}
	}
	if Simulate(t, n, history); os.Getenv("SIDESTEP_SEED") == "" {
		Bubble(t, "a part goes on whose write has failed", func(t *testing.T) { history(t, 8798) })
		Bubble(t, "two processes disagree on an edit that was undone", func(t *testing.T) { history(t, 1979) })
		Bubble(t, "a run is cancelled on its way into a wait", func(t *testing.T) { history(t, 8288) })
		Bubble(t, "a held flow returns, and gets a new address", func(t *testing.T) { history(t, 9359) })
		Bubble(t, "a repeat is accepted while the payload store is away", func(t *testing.T) { history(t, 9563) })
		Bubble(t, "the last run ends while the payload store is away", func(t *testing.T) { history(t, 8584) })
		Bubble(t, "an ack is lost after an event has taken a new order", func(t *testing.T) { history(t, 5601) })
		Bubble(t, "a copy meets a process that lacks the position of its wait", func(t *testing.T) { history(t, 2443) })
		Bubble(t, "an inner flow returns while the old UID of its caller is still held", func(t *testing.T) { history(t, 673) })
	}
}

// modelSystem is a set of dispatchers, each with its ingress, on in-memory backends and an in-memory payload store.
type modelSystem struct {
	t              *testing.T
	history        *flowmodel.History
	runs           runhistory.Store // nil unless the flows have history
	stores         map[string]*membackend.Store
	admin          *swapbackend.Backend
	memoryPayloads *MemoryPayloads
	beside         sync.WaitGroup // waits for the goroutines that pause steps, move logs and change flows
	// storesTables makes tables remember earlier flow versions, as in standalone mode. Otherwise only the payload store does.
	storesTables bool

	control    sync.Mutex     // guards the fields below, and is held while changes are applied to the processes
	versions   []modelVersion // all versions of the flows, the newest last
	read       []int          // how many versions each process has read
	generation int            // part of each UID; grows when flows are recreated
	served     *channel.Table
	removal    modelRemoval
	holding    []records.Group // the paused channels from which events move back to their recreated flows
	paused     map[string]int  // keyed by the subscription's full name
	home       string          // the backend on which all logs should be
	places     map[string]swapbackend.Place
	moving     bool

	mu          sync.Mutex
	processes   []*modelProcess // an entry is nil while its process is down
	requests    int
	backendDown bool // whether the backend refuses writes
	dropsAcks   bool
	deleted     bool            // whether some flows are deleted right now
	gone        map[string]bool // links that responded 410 while their flow was deleted
	// storeWasDown records that the payload store had an outage. A deleted flow's unanswered links are then allowed to respond 410.
	storeWasDown bool
}

// modelVersion is one version of the flow definitions, plus the earlier versions that each channel remembers.
type modelVersion struct {
	*manifest.Set
	former map[string][]flow.Version // keyed by log
}

type modelProcess struct {
	*channel.Dispatcher
	backend *swapbackend.Backend
	members []*membackend.Backend
	vault   *faultstore.Store
	ingress *ingress.Handler
	life    context.Context
	die     context.CancelFunc
}

func newModelSystem(t *testing.T, history *flowmodel.History, processes int) *modelSystem {
	s := &modelSystem{
		t: t, history: history, read: make([]int, processes), memoryPayloads: NewMemoryPayloads(t), processes: make([]*modelProcess, processes), served: new(channel.Table), home: "a",
		stores: map[string]*membackend.Store{"a": membackend.NewStore(membackend.Options{}), "b": membackend.NewStore(membackend.Options{})},
		paused: make(map[string]int), places: make(map[string]swapbackend.Place), gone: make(map[string]bool),
	}
	if history.Recorded {
		s.runs = historytest.New(t)
	}
	s.admin, _ = s.connect(func(faultbackend.Call) (none faultbackend.Fault) { return none })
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

// tell logs a line, but only if SIDESTEP_SEED has selected a single seed.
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

// connect connects to both in-memory stores. It returns a backend that combines them, and the two individual connections.
func (s *modelSystem) connect(plan faultbackend.Plan) (all *swapbackend.Backend, members []*membackend.Backend) {
	all = swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
	for name, store := range s.stores {
		member := store.Connect()
		s.must(all.Add(name, faultbackend.New(member, plan)))
		members = append(members, member)
	}
	for log, place := range s.places {
		s.must(all.Set(log, place))
	}
	return all, members
}

func (s *modelSystem) start(i int) {
	s.tell("%d starts", i)
	s.control.Lock()
	defer s.control.Unlock()
	p := &modelProcess{vault: faultstore.New(s.memoryPayloads.Blobs)}
	p.backend, p.members = s.connect(s.fault)
	p.life, p.die = context.WithCancel(context.Background())
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	s.must(err)
	room, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": p.vault}, Current: "main", Keys: keys, TTL: PayloadTTL})
	s.must(err)
	claims, err := channel.NewClaims(ClaimsConfig(room, LinkTTL))
	s.must(err)
	memory := budget.New(64 << 20)
	p.Dispatcher, err = channel.New(channel.Config{
		Backend: p.backend, Sender: modelSender{s.history, p.life}, Claims: claims, Budget: memory, Key: make([]byte, 32),
		Observer: modelObserver{s, i}, OwnerOf: flownames.OwnerOf, RunHistory: func(string) (runhistory.Store, error) {
			died := new(atomic.Bool)
			died.Store(p.life.Err() != nil)
			return CutOffStore{Store: s.runs, Down: died}, nil
		},
	})
	s.must(err)
	p.ingress = &ingress.Handler{Dispatcher: p.Dispatcher, Budget: memory, MaxEventBytes: 1 << 20, Payloads: claims}
	if s.read[i] = len(s.versions); len(s.versions) > 0 {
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
	case s.backendDown && c.Op == faultbackend.Publish:
		f = faultbackend.Fault{Do: faultbackend.Fail, Err: backend.ErrUnavailable}
	case s.dropsAcks && c.Op == faultbackend.Ack:
		f.Do = faultbackend.Drop
	}
	return f
}

// kill cuts p off from the steps, the backends and the payload store. Unlike end, it does not wait for p's calls.
func (p *modelProcess) kill() {
	p.die()
	for _, member := range p.members {
		member.Kill()
	}
	p.vault.Down(claimcheck.ErrUnavailable)
}

func (s *modelSystem) end(i int, kill bool) {
	s.tell("%d ends; killed: %v", i, kill)
	p := s.processes[i]
	s.control.Lock()
	s.set(func() { s.processes[i] = nil })
	s.control.Unlock()
	if kill {
		p.kill()
	}
	ctx, cancel := context.WithTimeout(p.life, time.Minute)
	defer cancel()
	if err := errors.Join(p.Close(ctx), p.backend.Close(ctx)); !kill {
		s.must(err)
	}
	p.die()
}

func (s *modelSystem) stop() {
	s.beside.Wait()
	for i := range s.processes {
		s.end(i, false)
	}
	time.Sleep(2 * time.Minute) // let background writes to the payload store finish
}

// table returns the table of the newest flows, in which removed channels are draining. The caller must hold s.control.
func (s *modelSystem) table() *channel.Table { return s.tableOf(s.versions) }

func (s *modelSystem) tableOf(versions []modelVersion) *channel.Table {
	all := new(channel.Table)
	for i, set := range slices.Backward(versions) {
		table, _, err := set.Table(manifest.TableOptions{UID: func(kind, namespace, name string) string {
			return fmt.Sprint(kind, "-", namespace, "-", name, "-", s.generation)
		}})
		s.must(err)
		for _, c := range table.Channels {
			if !slices.ContainsFunc(all.Channels, func(newer *channel.Channel) bool { return newer.LogName() == c.LogName() }) {
				c.Draining, c.Versions, all.Channels = i < len(versions)-1, set.former[c.LogName()], append(all.Channels, c)
			}
		}
	}
	s.removal.applyTo(all)
	for _, c := range all.Channels {
		for _, sub := range c.Subscriptions {
			sub.Paused = s.paused[sub.FullName()] > 0
		}
	}
	for _, log := range s.holding {
		namespace, name, _ := strings.Cut(log.Log, "/")
		all.Channels = append(all.Channels, &channel.Channel{Namespace: namespace, Name: name, Subscriptions: []*channel.Subscription{{
			UID: log.Name, Namespace: namespace, Name: name, Paused: true, Subscriber: &egress.Target{URL: "http://held.invalid"},
		}}})
	}
	return all
}

// Apply gives the flows in yaml to the first process at once, and to the second up to 40 s later.
func (s *modelSystem) Apply(yaml string) {
	lag := []time.Duration{0, time.Second, 3 * time.Second, 40 * time.Second}[len(yaml)%4]
	read := 0
	s.change(func() {
		s.addVersion(yaml)
		if read = len(s.versions); read == 1 || lag == 0 {
			s.readUpTo(read)
		}
		s.read[0] = read
	})
	s.beside.Go(func() {
		time.Sleep(lag)
		s.change(func() { s.readUpTo(read) })
	})
}

// readUpTo records that every process has read at least the given number of flow versions. The caller must hold s.control.
func (s *modelSystem) readUpTo(versions int) {
	for i := range s.read {
		if s.read[i] < versions {
			s.read[i] = versions
			s.tell("%d reads version %d", i, versions)
		}
	}
}

// addVersion parses yaml and appends it to s.versions. The caller must hold s.control.
func (s *modelSystem) addVersion(yaml string) {
	s.tell("the flows are\n%s", yaml)
	set, err := manifest.Parse("model.yaml", []byte(yaml))
	s.must(err)
	removal, version := s.removal, modelVersion{set, make(map[string][]flow.Version)}
	s.removal = modelRemoval{}
	former := s.table()
	s.versions = append(s.versions, version)
	next := s.table()
	s.removal = removal
	if s.storesTables {
		flow.Remember(former, next)
	}
	for _, c := range next.Channels {
		version.former[c.LogName()] = c.Versions
	}
}

// change calls edit under s.control, and applies the resulting table to all processes.
func (s *modelSystem) change(edit func()) {
	s.control.Lock()
	defer s.control.Unlock()
	edit()
	s.served = s.table()
	for _, c := range s.served.Channels {
		s.ensure(c)
	}
	for i, p := range s.processes {
		if p != nil {
			_, err := p.Apply(s.tableOf(s.versions[:s.read[i]]))
			s.must(err)
		}
	}
}

// ensure creates a channel's log and groups. The caller must hold s.control.
func (s *modelSystem) ensure(c *channel.Channel) {
	if _, placed := s.places[c.LogName()]; !placed {
		s.place(c.LogName(), swapbackend.Place{Home: s.home})
	}
	_, err := s.admin.EnsureLog(s.t.Context(), c.Log())
	s.must(err)
	for _, sub := range c.Subscriptions {
		s.must(s.admin.EnsureGroup(s.t.Context(), c.LogName(), backend.Group{Name: sub.UID}))
	}
}

func (s *modelSystem) Do(r *http.Request) (*http.Response, error) {
	var p *modelProcess
	deleted := false
	s.set(func() {
		s.requests++
		p, deleted = s.processes[s.requests%len(s.processes)], s.deleted
	})
	if p == nil {
		return nil, ErrDied
	}
	w := httptest.NewRecorder()
	p.ingress.ServeHTTP(w, r.WithContext(p.life))
	if !s.believes(r.URL.Path, w.Code, deleted) {
		return nil, ErrDied
	}
	return w.Result(), p.life.Err()
}

func (s *modelSystem) Disturb(r *rand.Rand) {
	i, pause := r.IntN(len(s.processes)), []time.Duration{0, time.Second, 11 * time.Second, 2 * time.Minute}[r.IntN(4)]
	how := r.IntN(10)
	switch s.tell("disturbance %d for %v", how, pause); how {
	case 0:
		s.set(func() { s.backendDown = true })
		time.Sleep(min(pause, 20*time.Second))
		s.set(func() { s.backendDown = false })
	case 1:
		s.set(func() { s.storeWasDown = true })
		s.memoryPayloads.Blobs.Down(claimcheck.ErrUnavailable)
		time.Sleep(min(pause, 20*time.Second))
		s.memoryPayloads.Blobs.Down(nil)
	case 6:
		s.pauseSome(r, pause)
	case 7:
		s.moveAll()
	case 8, 9:
		s.deleteFlows(r, pause)
	default:
		if how > 3 { // drop acks, so that finished records are redelivered
			s.set(func() { s.dropsAcks = true })
			time.Sleep(time.Second)
			s.set(func() { s.dropsAcks = false })
			// Kill all at once. While end waits for one process, another would hold its unacked records until their payloads are deleted.
			for _, p := range s.processes {
				p.kill()
			}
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
	s.must(s.processes[0].Redrive(s.t.Context(), channel.LetterChoice{SkipRemoved: true}, 0, func(channel.LetterProgress) {}))
}

func (s *modelSystem) Runs() (all []flowmodel.Stay) {
	runs, err := s.processes[0].Runs(s.t.Context(), channel.RunChoice{})
	s.must(err)
	for _, r := range runs {
		stay := flowmodel.Stay{ID: r.Run.ID, Step: r.Step.FullName(), Reason: fmt.Sprint(r.Waits, r.Missing), DeadLetter: r.Letter != nil}
		stay.ForParts = r.Waits == channel.ForParts
		if stay.AtTrigger = stay.ForParts && r.Step.Channel.Trigger != nil; stay.DeadLetter {
			stay.Reason = r.Letter.Reason
		}
		all = append(all, stay)
	}
	return all
}

func (s *modelSystem) Recorded(id string) []runhistory.Run {
	runs := RecordedRuns(s.t, s.runs, id)
	for _, r := range runs {
		for _, e := range r.Entries {
			s.tell("recorded at %s: %s in %s %s, branch %q: %d steps, %s", e.Ended.Format("04:05.00"), id, r.Flow, r.Run, e.Branch, len(e.Steps), e.Status)
		}
	}
	return runs
}

// modelSender calls the model's steps without a network.
type modelSender struct {
	steps http.Handler
	life  context.Context
}

func (m modelSender) Send(ctx context.Context, r *egress.Request, _ egress.Format, _ time.Duration) egress.Result {
	data, err := DataOf(r.Event)
	if err := errors.Join(err, m.life.Err(), ctx.Err()); err != nil {
		return egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrPayload, err)}
	}
	request, w := httptest.NewRequest(http.MethodPost, r.Target.URL, bytes.NewReader(data)), httptest.NewRecorder()
	event.AppendHTTPHeader(request.Header.Add, r.Event)
	request.Header.Set("Idempotency-Key", r.IdempotencyKey)
	m.steps.ServeHTTP(w, request)
	if err := m.life.Err(); err != nil {
		<-ctx.Done() // the process was killed: block, so that it cannot act on the response
		return egress.Result{Err: err}
	}
	if w.Code >= http.StatusBadRequest {
		return Status(w.Code, "")(r)
	}
	var fields []event.Attribute
	for name := range w.Header() {
		fields = append(fields, event.Attribute{Name: name, Value: w.Header().Get(name)})
	}
	answer, _ := event.FromFields(fields, w.Body.Bytes()) // nil if the response is not an event
	return egress.Result{Status: w.Code, Reply: answer}
}
