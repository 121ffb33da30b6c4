package channel_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
)

// simulatedTTL is so short that payloads must be renewed constantly to survive the sweeper.
const simulatedTTL = time.Minute

// simulatedPayloads is a payload store that outlives a simulation's processes. It fails at random and is swept constantly. A nil
// pointer means that the simulation has no payloads.
type simulatedPayloads struct {
	s     *simulation
	store *faultstore.Store
	room  *claimcheck.Checkroom

	mu      sync.Mutex
	random  *rand.Rand
	healthy bool
	claims  *channel.Claims
	strange []string // ids of dead letters whose payload was lost
}

// This test adds large events and a failing payload store to the basic simulation. In the end, each accepted event must have
// arrived somewhere with its original data, and the store must be empty.
func TestPayload_IsNotLostInAnySimulatedHistory(t *testing.T) {
	Simulate(t, PayloadSeeds(), func(t *testing.T, seed uint64) {
		newSimulation(t, seed).runWithPayloads()
	})
}

func (s *simulation) runWithPayloads() {
	s.faults = AllFaults // selects the loosest checks; the stricter ones assume that the payload store never fails
	for _, c := range s.table {
		c.Subscriptions[0].Policy.Delay %= 3 * time.Second // keep retries short, or the constant sweeping slows the test
	}
	s.payloads = newSimulatedPayloads(s)
	sweeping, stop := context.WithCancel(s.T.Context())
	var sweeps sync.WaitGroup
	sweeps.Go(func() { s.payloads.sweepAlways(sweeping) })
	s.run()
	stop()
	sweeps.Wait()
	s.payloads.check()
}

func newSimulatedPayloads(s *simulation) *simulatedPayloads {
	p := &simulatedPayloads{s: s, store: faultstore.New(memstore.New()), random: rand.New(rand.NewPCG(s.seed, 3))}
	p.store.SetPlan(p.plan)
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err == nil {
		p.room, err = claimcheck.New(claimcheck.Config{
			Stores: map[string]claimcheck.Store{"main": p.store}, Current: "main", Keys: keys, TTL: simulatedTTL, Slack: 10 * time.Second,
			Keep: int(s.seed%2) << 20,
		})
	}
	if err == nil {
		c := ClaimsConfig(p.room, simulatedTTL)
		c.SpoolDir = s.T.TempDir()
		p.claims, err = channel.NewClaims(c)
	}
	if err != nil {
		s.T.Fatal(err)
	}
	return p
}

func (p *simulatedPayloads) plan(op faultstore.Op, _ string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.healthy || p.random.IntN(100) >= 4 {
		return nil
	}
	return fmt.Errorf("%s: %w", op, claimcheck.ErrUnavailable)
}

func (p *simulatedPayloads) heal() {
	if p != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.healthy = true
	}
}

func (p *simulatedPayloads) configure(c *channel.Config) {
	if p != nil {
		c.Claims, c.Tuning.DiskBudget = p.claims, []int64{0, 64 * Threshold, -1}[p.s.seed%3]
	}
}

// dataFor returns the data of a large event, which is the same at every step.
func dataFor(id string) []byte { return bytes.Repeat([]byte(id), 3*Threshold) }

// enlarge gives half of the events a payload, as ingress does.
func (p *simulatedPayloads) enlarge(e *event.Event, r *rand.Rand) (_ *event.Event, end func(), err error) {
	if p == nil || r.IntN(2) == 0 {
		return e, func() {}, nil
	}
	large, data := *e, dataFor(e.ID)
	large.Data = nil
	large.Payload, end, err = p.claims.Begin(context.Background(), event.Incoming{Owner: "ns/c0", Head: data, Length: int64(len(data))})
	return &large, end, err
}

func (p *simulatedPayloads) keep(e *event.Event, owner string, same event.Payload) (*event.Event, error) {
	data := dataFor(e.ID)
	stored, err := p.claims.Store(context.Background(), event.Incoming{Owner: owner, Head: data, Length: int64(len(data)), Same: same})
	if err != nil {
		return nil, err
	}
	large := *e
	large.Data, large.Payload = nil, stored
	return &large, nil
}

// isLarge reports whether an event's data exceeds the threshold, whether it is in memory or in the store.
func isLarge(e *event.Event) bool { return e.Payload != nil || len(e.Data) > Threshold }

// read reads and checks the event's data, as a step would. It returns false if the data could not be read completely.
func (p *simulatedPayloads) read(q *egress.Request) (egress.Result, bool) {
	if p == nil || !isLarge(q.Event) {
		return egress.Result{}, true
	}
	data, err := DataOf(q.Event)
	if err != nil {
		return egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrPayload, err)}, false
	}
	if !bytes.Equal(data, dataFor(q.Event.ID)) {
		p.s.T.Errorf("seed %d: event %s came with %d bytes of other data", p.s.seed, q.Event.ID, len(data))
	}
	return egress.Result{}, true
}

// answer makes the reply carry a large event's data. At random, it reuses the payload or copies it to memory, disk or the store.
func (p *simulatedPayloads) answer(res egress.Result, q *egress.Request) egress.Result {
	if p == nil || !isLarge(q.Event) {
		return res
	}
	p.mu.Lock()
	same := q.Event.Payload
	if p.random.IntN(2) == 0 {
		same = nil
	}
	inMemory, onDisk := p.random.IntN(2) > 0, p.random.IntN(3) > 0
	p.mu.Unlock()
	if data := dataFor(res.Reply.ID); inMemory && q.ReplyMemory != nil && q.ReplyMemory.Take(int64(len(data))) {
		reply := *res.Reply
		reply.Data = data
		return egress.Result{Status: res.Status, Reply: &reply}
	}
	if spooler, ok := q.ReplyMemory.(egress.Spooler); ok && onDisk {
		reply := *res.Reply
		reply.Data, reply.Payload = nil, nil
		kept, err := spooler.Spool(context.Background(), &reply, event.Incoming{Owner: q.ReplyOwner, Head: dataFor(reply.ID), Length: -1}, 0)
		if err != nil {
			return egress.Result{Err: err}
		}
		if reply.Payload = kept; kept != nil {
			return egress.Result{Status: res.Status, Reply: &reply}
		}
	}
	reply, err := p.keep(res.Reply, q.ReplyOwner, same)
	if err != nil {
		return egress.Result{Err: err}
	}
	return egress.Result{Status: res.Status, Reply: reply}
}

// lost reports whether a dead letter arrived without its data. The caller must hold the simulation's lock.
func (p *simulatedPayloads) lost(q *egress.Request) bool {
	if p == nil || q.Event.Payload != nil || len(q.Event.Data) > 0 {
		return false
	}
	p.strange = append(p.strange, q.Event.ID)
	return true
}

func (p *simulatedPayloads) sweepAlways(ctx context.Context) {
	logs := p.s.Store.Connect()
	defer logs.Close(context.Background())
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(3 * time.Second):
			_, _ = p.room.Sweep(ctx, func(ctx context.Context, _ string) (time.Time, error) { return p.oldest(ctx, logs) })
		}
	}
}

func (p *simulatedPayloads) oldest(ctx context.Context, b backend.Backend) (time.Time, error) {
	var groups []channel.Group
	for i := range p.s.length {
		groups = append(groups, channel.Group{Log: fmt.Sprintf("ns/c%d", i), UID: fmt.Sprintf("u%d", i)})
	}
	left, err := channel.BacklogOf(ctx, b, groups...)
	return left.Oldest(), err
}

func (p *simulatedPayloads) check() {
	t := p.s.T
	t.Helper()
	// p.strange lists dead letters without a payload. That is allowed only if another copy of the event finished and freed the payload.
	for _, id := range p.strange {
		if p.s.arrived[id]+p.s.dead[id] == 0 {
			t.Errorf("seed %d: the payload of event %s was lost", p.s.seed, id)
		}
	}
	if time.Sleep(10 * simulatedTTL); p.s.callers != nil {
		time.Sleep(time.Hour) // wait longer: a payload that was shared by link is protected from the sweep for a while
	}
	nobody := func(context.Context, string) (time.Time, error) { return time.Time{}, nil }
	if _, err := p.room.Sweep(context.Background(), nobody); err != nil {
		t.Error(err)
	}
	names, err := p.store.Payloads(context.Background())
	if err != nil || len(names) > 0 {
		t.Errorf("seed %d: left in the store are %v, %v", p.s.seed, names, err)
	}
	if n := p.claims.Spool().Used(); n != 0 {
		t.Errorf("seed %d: %d bytes are left in the spool", p.s.seed, n)
	}
	if n := len(p.strange); n > 0 {
		t.Logf("seed %d: %d events came back after their payload had gone", p.s.seed, n)
	}
	if p.store.Calls(faultstore.Put) == 0 {
		t.Error("nothing was ever put: nothing was simulated")
	}
}
