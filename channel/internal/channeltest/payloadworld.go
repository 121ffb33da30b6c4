package channeltest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
)

// Settings of a PayloadWorld.
const (
	Threshold  = 1 << 10
	PayloadTTL = 24 * time.Hour
	LinkTTL    = time.Hour
	LinkBase   = "http://dispatcher"
	// Discarded is how long a test must wait until unneeded payloads are deleted without a sweep.
	Discarded = 35 * time.Second
)

// MemoryPayloads is an in-memory payload store, with the Checkroom and Claims that use it.
type MemoryPayloads struct {
	t         testing.TB
	Blobs     *faultstore.Store
	Checkroom *claimcheck.Checkroom
	Claims    *channel.Claims
}

func NewMemoryPayloads(t testing.TB, edit ...func(*channel.ClaimsConfig)) *MemoryPayloads {
	t.Helper()
	return NewCachedMemoryPayloads(t, 0, edit...)
}

// NewCachedMemoryPayloads is like NewMemoryPayloads, but adds a payload cache of the given size in bytes.
func NewCachedMemoryPayloads(t testing.TB, keep int, edit ...func(*channel.ClaimsConfig)) *MemoryPayloads {
	t.Helper()
	d := &MemoryPayloads{t: t, Blobs: faultstore.New(memstore.New())}
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err != nil {
		t.Fatal(err)
	}
	d.Checkroom, err = claimcheck.New(claimcheck.Config{
		Stores: map[string]claimcheck.Store{"main": d.Blobs}, Current: "main", Keys: keys, TTL: PayloadTTL, Keep: keep,
	})
	if err != nil {
		t.Fatal(err)
	}
	c := ClaimsConfig(d.Checkroom, LinkTTL)
	for _, e := range edit {
		e(&c)
	}
	if d.Claims, err = channel.NewClaims(c); err != nil {
		t.Fatal(err)
	}
	return d
}

// Payload stores data for a channel.
func (d *MemoryPayloads) Payload(owner string, data []byte) event.Payload {
	d.t.Helper()
	p, err := d.Claims.Store(context.Background(), event.Incoming{Owner: owner, ContentType: "image/png", Head: data, Length: int64(len(data))})
	if err != nil {
		d.t.Fatal(err)
	}
	return p
}

// Objects returns the names of the payloads in the store.
func (d *MemoryPayloads) Objects() []string {
	d.t.Helper()
	names, err := d.Blobs.Payloads(context.Background())
	if err != nil {
		d.t.Fatal(err)
	}
	return names
}

func (d *MemoryPayloads) WantObjects(n int, when string) {
	d.t.Helper()
	if got := d.Objects(); len(got) != n {
		d.t.Errorf("%s: %d payloads in the store, want %d", when, len(got), n)
	}
}

// PayloadWorld is a World with a payload store.
type PayloadWorld struct {
	*World
	*MemoryPayloads
	Serial sync.Mutex
}

func NewPayloadWorld(t *testing.T, edit ...func(*channel.Config)) *PayloadWorld {
	d := NewMemoryPayloads(t)
	w := &PayloadWorld{MemoryPayloads: d}
	w.World = NewWorld(t, append([]func(*channel.Config){func(c *channel.Config) { c.Claims = d.Claims }}, edit...)...)
	return w
}

// Large returns an event for channel ns/c0 whose data is in the payload store.
func (w *PayloadWorld) Large(id string, data []byte) *event.Event {
	w.World.T.Helper()
	e := NewEvent(id)
	e.DataContentType = "image/png"
	e.Data, e.Payload = nil, w.Payload("ns/c0", data)
	return e
}

// oldest returns a function that finds the time of a namespace's oldest unacked record in the given channels.
func (w *PayloadWorld) oldest(channels ...*channel.Channel) claimcheck.Oldest {
	return func(ctx context.Context, namespace string) (time.Time, error) {
		var groups []channel.Group
		for _, c := range channels {
			for _, s := range c.Subscriptions {
				if c.Namespace == namespace {
					groups = append(groups, channel.Group{Log: c.Log().Name, UID: s.UID})
				}
			}
		}
		left, err := channel.BacklogOf(ctx, w.Backend, groups...)
		return left.Oldest(), err
	}
}

// Step is like World.Step, but serializes the calls, so f needs no lock for its own state.
func (w *PayloadWorld) Step(url string, f func(*egress.Request) egress.Result) {
	w.World.Step(url, func(r *egress.Request) egress.Result {
		w.Serial.Lock()
		defer w.Serial.Unlock()
		return f(r)
	})
}

// Sleep lets time pass within a synctest bubble, and waits until everything in it is idle.
func (w *PayloadWorld) Sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (w *PayloadWorld) Sweep(channels ...*channel.Channel) {
	w.World.T.Helper()
	if _, err := w.Checkroom.Sweep(context.Background(), w.oldest(channels...)); err != nil {
		w.World.T.Fatal(err)
	}
}

// DataOf returns an event's data, whether it is inline or in a payload.
func DataOf(e *event.Event) ([]byte, error) {
	if e.Payload == nil {
		return e.Data, nil
	}
	r, err := e.Payload.Open(context.Background())
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

// Reading returns a step that reads all of the event's data, as an HTTP server would, and passes it to the given function.
func Reading(then func(r *egress.Request, data []byte) egress.Result) func(*egress.Request) egress.Result {
	return func(r *egress.Request) egress.Result {
		data, err := DataOf(r.Event)
		if err != nil {
			return egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrPayload, err)}
		}
		return then(r, data)
	}
}

// Keeping returns a step that accepts each event and appends its data to got.
func Keeping(got *[][]byte) func(*egress.Request) egress.Result {
	return Reading(func(_ *egress.Request, data []byte) egress.Result {
		*got = append(*got, data)
		return egress.Result{Status: 202}
	})
}

func WantData(t testing.TB, got [][]byte, want ...[]byte) {
	t.Helper()
	if len(got) != len(want) {
		t.Fatalf("%d deliveries, want %d", len(got), len(want))
	}
	for i := range got {
		if !bytes.Equal(got[i], want[i]) {
			t.Errorf("delivery %d has %d bytes, or others than the %d that were sent", i, len(got[i]), len(want[i]))
		}
	}
}

func RandomBytes(seed byte, n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	return b
}

// ClaimsConfig returns a configuration that sets the limits through deprecated fields, which must keep working.
func ClaimsConfig(room *claimcheck.Checkroom, ttl time.Duration) channel.ClaimsConfig {
	//lint:ignore SA1019 the deprecated fields are under test
	return channel.ClaimsConfig{Room: room, Threshold: Threshold, LinkBase: LinkBase, LinkTTL: ttl}
}

// WantRuns checks the stored runs that c selects, each formatted as "id step reason missing".
func (w *PayloadWorld) WantRuns(c channel.RunChoice, want ...string) {
	w.World.T.Helper()
	w.Sleep(time.Second)
	all, err := w.Dispatcher.Runs(w.World.T.Context(), c)
	var got []string
	for _, r := range all {
		got = append(got, strings.TrimSpace(fmt.Sprint(r.Run.ID, " ", r.For.StepName(), " ", r.Waits, " ", strings.Join(r.Missing, ","))))
	}
	if err != nil || !slices.Equal(got, want) {
		w.World.T.Fatalf("the runs are %q, %v; want %q", got, err, want)
	}
}

func (w *PayloadWorld) CancelRun(id string) channel.Cancellation {
	w.World.T.Helper()
	c, err := w.Dispatcher.Cancel(w.World.T.Context(), channel.RunChoice{Namespace: "ns", ID: id})
	if err != nil {
		w.World.T.Fatal(err)
	}
	return c
}

// Restart stops the dispatcher, and starts a new one with the given table.
func (w *PayloadWorld) Restart(table []*channel.Channel) {
	w.Stop()
	time.Sleep(time.Second)
	w.Start(func(c *channel.Config) { c.Claims = w.Claims })
	w.Apply(table...)
}

func (w *PayloadWorld) WantCalls(url string, n int) {
	w.World.T.Helper()
	if got := len(w.Called(url)); got != n {
		w.World.T.Errorf("%s was called %d times, want %d", url, got, n)
	}
}

// Ask posts e to ns/c0 as a caller that chose its own token, and returns a function that looks up the answer.
func (w *PayloadWorld) Ask(e *event.Event) (answer func() string) {
	w.World.T.Helper()
	caller := callers.Of("ns", e.ID)
	caller.Named = true
	w.Publish("c0", flow.Context{Caller: caller}.On(e))
	return func() string {
		w.Sleep(time.Minute)
		call := w.Dispatcher.Calls().Resume(caller)
		defer call.Close()
		switch a, err := call.Look(w.World.T.Context()); {
		case err != nil:
			return err.Error()
		case a.Failure != nil:
			return a.Failure.Step + " " + a.Failure.Reason
		case a.Event == nil:
			return "none"
		default:
			return a.Event.ID
		}
	}
}

// Beside starts a second process on the same logs and payload store.
func (w *PayloadWorld) Beside(table []*channel.Channel) *channel.Dispatcher {
	return w.BesideOn(w.World.Store.Connect(), table)
}

func (w *PayloadWorld) BesideOn(b backend.Backend, table []*channel.Channel) *channel.Dispatcher {
	t := w.World.T
	d, err := channel.New(channel.Config{Backend: b, Sender: w.World, Key: w.Dispatcher.Key, Claims: w.Claims})
	if err == nil {
		_, err = d.Apply(&channel.Table{Channels: table})
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// LateWorld returns a world with a Sequence of three steps. The second step answers late, within half an hour.
func LateWorld(t *testing.T, edit ...func([]*channel.Channel)) (*PayloadWorld, []*channel.Channel) {
	w := NewPayloadWorld(t)
	w.Step("http://s0", PassOn(0))
	w.Step("http://s1", Accept)
	w.Step("http://s2", FreshReply("end"))
	c := AsSequence("flow", Sequence(3, channel.Always, func(_ int, s *channel.Subscription) { s.Policy.Retry = 3 }))
	c[1].Subscriptions[0].AnswersWithin = 30 * time.Minute
	for _, e := range edit {
		e(c)
	}
	w.Apply(c...)
	return w, c
}

// Links waits a minute, and returns the late-answer links that the step at url has received.
func (w *PayloadWorld) Links(url string) (all []string) {
	w.Sleep(time.Minute)
	for _, c := range w.Called(url) {
		all = append(all, c.Event.Get(channel.LinkAttribute))
	}
	return all
}

func (w *PayloadWorld) Open(link string) *channel.Link {
	w.World.T.Helper()
	l, err := w.Dispatcher.OpenLink(w.World.T.Context(), strings.TrimPrefix(link, LinkBase))
	if err != nil {
		w.World.T.Fatal(err)
	}
	return l
}

// Answer posts e to a callback link without checking that the link is still open, as an out-of-date dispatcher would.
func (w *PayloadWorld) Answer(link string, e *event.Event) {
	w.World.T.Helper()
	if err := w.Dispatcher.Answer(w.World.T.Context(), w.Open(link), e); err != nil {
		w.World.T.Error(err)
	}
}

// WantAt waits a minute, and checks the ids and attributes of all events that the step at url has received.
func (w *PayloadWorld) WantAt(url string, want ...string) {
	w.World.T.Helper()
	w.Sleep(time.Minute)
	var got []string
	for _, c := range w.Called(url) {
		got = append(got, fmt.Sprint(c.Event.ID, c.Event.Attributes))
	}
	if !slices.Equal(got, want) {
		w.World.T.Fatalf("%s has got %q, want %q", url, got, want)
	}
}

// WantNoneLeft checks that all payloads get deleted, and that the memory budget is released.
func (w *PayloadWorld) WantNoneLeft() {
	w.World.T.Helper()
	w.Sleep(Discarded)
	w.WantObjects(0, "later")
	if n := w.Dispatcher.Budget.Used(); n != 0 {
		w.World.T.Errorf("%d bytes of the budget are in use when nothing is under way", n)
	}
}

func (w *PayloadWorld) Crash() {
	w.Backend.(*membackend.Backend).Kill()
	dead, cancel := context.WithCancel(context.Background())
	cancel()
	_ = w.Dispatcher.Close(dead)
	w.Backend = w.Store.Connect()
}

func (w *PayloadWorld) CrashAndStart(c *channel.Channel) {
	w.Crash()
	w.Start(func(c *channel.Config) { c.Claims = w.Claims })
	w.Apply(c)
}
