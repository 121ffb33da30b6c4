package main

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// flow is a dispatcher that runs a two-step sequence without retries or a dead letter sink. Each pod has a sidecar and both steps.
type flow struct {
	t       *testing.T
	backend backend.Backend
	d       *channel.Dispatcher
	pods    *colocate.Pods
	key     ed25519.PrivateKey
	trusted string // path of the public key file
	m       colocate.Map

	mu   sync.Mutex
	ends map[channel.Ending]int
	ran  map[string]int // number of answered step calls per pod
}

var sequenceSteps = []string{"first", "second"}

func newFlow(t *testing.T) *flow {
	t.Helper()
	f := &flow{
		t: t, backend: membackend.NewStore(membackend.Options{}).Connect(), key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)),
		trusted: filepath.Join(t.TempDir(), "keys.pem"), ends: make(map[channel.Ending]int), ran: make(map[string]int),
	}
	der, err := x509.MarshalPKIXPublicKey(f.key.Public())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(f.trusted, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	client := egress.New(egress.Config{})
	if f.pods, err = colocate.New(colocate.Config{Key: f.key, Sender: client}); err != nil {
		t.Fatal(err)
	}
	if f.d, err = channel.New(channel.Config{Backend: f.backend, Sender: client, Pods: f.pods, Observer: f, Key: make([]byte, 32)}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		if err := f.d.Close(ctx); err != nil {
			t.Errorf("close: %v", err)
		}
		f.pods.Close()
		client.Close()
	})
	return f
}

// Hop implements channel.Observer.
func (f *flow) Hop(h *channel.Hop) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if h.Leg == channel.ToStep && h.Result.Err == nil {
		f.ran[h.Pod]++
	}
}

// End implements channel.Observer.
func (f *flow) End(e *channel.End) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ends[e.Ending]++
}

// failed counts the events that failed permanently, whether they were stored as dead letters or dropped.
func (f *flow) failed() int { return f.ended(channel.Kept) + f.ended(channel.Dropped) }

func (f *flow) ended(e channel.Ending) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ends[e]
}

func (f *flow) ranIn(pod string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ran[pod]
}

// rolled is a pod made of a real sidecar and its steps, each in its own process.
type rolled struct {
	sidecar *process
	steps   []*step
}

func (f *flow) pod(id string) *rolled {
	f.t.Helper()
	r := new(rolled)
	ports := make(map[string]uint16)
	args := []string{"--listen", "127.0.0.1:0", "--trust-keys", f.trusted, "--pod-uid", id, "--namespace", "ns", "--drain", "5s"}
	for _, name := range sequenceSteps {
		s := startStep(f.t, name)
		r.steps = append(r.steps, s)
		ports["ns/"+name] = s.port
		args = append(args, "--allow", strconv.Itoa(int(s.port)))
	}
	r.sidecar = start(f.t, exec.Command(binary(f.t), args...))
	f.m.Pods = append(f.m.Pods, colocate.Pod{ID: id, UID: id, Namespace: "ns", Sidecar: r.sidecar.line(f.t), Ports: ports})
	return r
}

// run starts the sequence. Its Service addresses point to the given pod, which is never replaced.
func (f *flow) run(stays *rolled) {
	f.t.Helper()
	var seq []*channel.Channel
	for i, name := range sequenceSteps {
		url := fmt.Sprint("http://127.0.0.1:", stays.steps[i].port, "/")
		f.m.Services = append(f.m.Services, colocate.Service{Name: "ns/" + name, Hosts: []string{colocate.HostOf(url)}})
		c := &channel.Channel{Namespace: "ns", Name: fmt.Sprint("c", i), Subscriptions: []*channel.Subscription{{
			UID: "u" + name, Namespace: "ns", Name: name, Subscriber: &egress.Target{URL: url}, Policy: egress.Policy{Timeout: waitTimeout},
		}}}
		if i > 0 {
			seq[i-1].Subscriptions[0].Reply = &channel.Destination{Channel: c.Log().Name}
		}
		seq = append(seq, c)
		if _, err := f.backend.EnsureLog(f.t.Context(), c.Log()); err != nil {
			f.t.Fatal(err)
		}
		if err := f.backend.EnsureGroup(f.t.Context(), c.Log().Name, backend.Group{Name: "u" + name}); err != nil {
			f.t.Fatal(err)
		}
	}
	if err := f.pods.SetMap(&f.m); err != nil {
		f.t.Fatal(err)
	}
	await.For(f.t, "the pods are used", func() bool { return f.pods.Usable() == len(f.m.Pods) })
	if _, err := f.d.Apply(&channel.Table{Channels: seq}); err != nil {
		f.t.Fatal(err)
	}
}

// publish sends events, a few at a time, and waits until they have ended.
func (f *flow) publish(n int) {
	f.t.Helper()
	v := f.d.Hold()
	defer v.Release()
	before := f.ended(channel.Completed) + f.failed()
	for i := range n {
		e := &event.Event{SpecVersion: "1.0", ID: fmt.Sprint(before + i), Source: "test", Type: "t", Data: []byte("x")}
		if err := f.d.Publish(f.t.Context(), v.ByName("ns", "c0"), e); err != nil {
			f.t.Fatal(err)
		}
		await.For(f.t, "few are under way", func() bool { return before+i-f.ended(channel.Completed)-f.failed() < 4 })
	}
	await.For(f.t, "all have ended", func() bool { return f.ended(channel.Completed)+f.failed() == before+n })
}

// When a pod is replaced, its containers exit one by one, and the sidecar last. The test does not notify the dispatcher, because
// in a cluster that notification can be late.
func TestAPodIsReplacedWithoutLosingAnEvent(t *testing.T) {
	t.Parallel()
	for name, order := range map[string][]int{"the first step ends first": {0, 1}, "the last step ends first": {1, 0}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFlow(t)
			old, stays := f.pod("old"), f.pod("stays")
			f.run(stays)
			f.publish(50)
			if f.ranIn("old") == 0 || f.ranIn("stays") == 0 {
				t.Fatalf("steps ran in %v, want both pods", f.ran)
			}
			for _, i := range order {
				terminate(t, old.steps[i].process)
				f.publish(50)
			}
			terminate(t, old.sidecar)
			f.publish(50)
			if n := f.failed(); n > 0 {
				t.Errorf("%d of 200 events were dropped", n)
			}
		})
	}
}

func terminate(t *testing.T, p *process) {
	t.Helper()
	if err := p.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-p.ended
}

func TestAStepThatHasEndedInAllPodsIsAFailureInTheEnd(t *testing.T) {
	t.Parallel()
	f := newFlow(t)
	a, b := f.pod("a"), f.pod("b")
	f.run(b)
	f.publish(10)
	terminate(t, a.steps[1].process)
	terminate(t, b.steps[1].process)
	f.publish(10)
	if n := f.failed(); n != 10 {
		t.Errorf("%d of 10 events were given up", n)
	}
}
