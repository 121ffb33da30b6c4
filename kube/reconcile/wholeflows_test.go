package reconcile

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"knative.dev/pkg/apis"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/installation"
	"github.com/sidestep-dev/sidestep/sequence"
)

// greetStep returns the channel for step n of the three-step Sequence "greet".
func greetStep(n int) *v1alpha1.SidestepChannel {
	name := fmt.Sprint("greet-kn-sequence-", n)
	c, s := named(name), sub(fmt.Sprint("s", n), 1)
	c.UID, s.Name = types.UID(name), &name
	if n < 2 {
		s.ReplyURI = apis.HTTP(sequence.Host("n", fmt.Sprint("greet-kn-sequence-", n+1), ""))
	}
	c.Spec.Subscribers = append(c.Spec.Subscribers, s)
	c.Status.Backend, c.Status.Place = "embedded", &v1alpha1.Place{Home: "a"}
	c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, s, -1)}
	return c
}

// greetObject returns the Sequence "greet" with the given number of steps.
func greetObject(steps int) *unstructured.Unstructured {
	u := &unstructured.Unstructured{Object: map[string]any{"spec": map[string]any{"steps": slices.Repeat([]any{map[string]any{}}, steps)}}}
	u.SetGroupVersionKind(sequenceKind)
	u.SetNamespace("n")
	u.SetName("greet")
	return u
}

// deletedGreet deletes all channels of the Sequence "greet" while an event waits for its second step.
func deletedGreet(t *testing.T) *removal {
	t.Helper()
	r := remove(t, greetStep(0))
	r.stamp()
	for n := range 3 {
		r.log("a", fmt.Sprint("n/greet-kn-sequence-", n), fmt.Sprint("s", n))
		if c := greetStep(n); n > 0 {
			c.Finalizers = []string{Finalizer}
			if err := r.Client.Create(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			if err := r.Client.Delete(t.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
	}
	r.publish("a", "n/greet-kn-sequence-1")
	return r
}

// origins returns a name for each given channel. If a channel keeps the events of a deleted channel, the deleted channel's name
// goes into the first result. Otherwise the channel's own name goes into the second.
func origins(all []v1alpha1.SidestepChannel) (held, others []string) {
	for i := range all {
		if c := &all[i]; channellog.IsHeld(c) {
			held = append(held, origin(c))
		} else {
			others = append(others, c.Name)
		}
	}
	slices.Sort(held)
	return held, others
}

func TestADeletedFlowIsHeldWhole(t *testing.T) {
	r := deletedGreet(t)
	r.now = time.Now() // use the real time, because the later steps' deletion timestamps come from the real clock
	if _, others := origins(r.round()); len(others) != 3 {
		t.Fatalf("%q drain, want all three", others)
	}
	r.now = r.deleted.Add(time.Minute)
	r.round()
	want := []string{"greet-kn-sequence-0", "greet-kn-sequence-1", "greet-kn-sequence-2"}
	if held, others := origins(r.round()); !slices.Equal(held, want) || len(others) > 0 {
		t.Fatalf("%q are held, and %q are there; want all three held", held, others)
	}
	r.now = r.now.Add(2 * installation.ReturnedStays)
	all := r.round()
	if held, _ := origins(all); !slices.Equal(held, want) {
		t.Fatalf("later %q are held, want all three", held)
	}
	at := slices.IndexFunc(all, func(c v1alpha1.SidestepChannel) bool { return origin(&c) == want[1] })
	r.ack("a", "n/"+all[at].Name, "s1")
	if r.round(); len(r.round()) > 0 {
		t.Error("channels stay although the event is delivered")
	}
}

func TestAPositionThatALivingFlowHasLostIsHeldOnlyIfItsNameIsWantedAgain(t *testing.T) {
	r := remove(t, greetStep(2), greetObject(2))
	r.stamp()
	r.log("a", "n/greet-kn-sequence-2", "s2")
	r.publish("a", "n/greet-kn-sequence-2")
	r.now = r.deleted.Add(time.Hour)
	if held, _ := origins(r.round()); len(held) > 0 || !r.served() {
		t.Fatalf("it does not drain past its time; %q are held", held)
	}
	longer := greetObject(3)
	if err := r.Client.Patch(t.Context(), longer, client.Merge); err != nil {
		t.Fatal(err)
	}
	r.round()
	if held, others := origins(r.round()); len(held) != 1 || len(others) > 0 {
		t.Errorf("%q are held, and %q keep Knative from making the step", held, others)
	}
}

func TestHeldEventsGoOnWhenTheirFlowIsBackWithoutTheirPosition(t *testing.T) {
	r := remove(t, greetStep(2))
	r.stamp()
	r.log("a", "n/greet-kn-sequence-2", "s2")
	r.publish("a", "n/greet-kn-sequence-2")
	r.now = r.deleted.Add(time.Minute)
	r.round()
	r.log("a", "n/greet-kn-sequence-0", "s0")
	for _, o := range []client.Object{greetObject(1), greetStep(0)} {
		if err := r.Client.Create(t.Context(), o); err != nil {
			t.Fatal(err)
		}
	}
	if held(t, r.round()).Annotations[adminapi.PausedAnnotation] == "" {
		t.Error("they go on while Knative may still be making the flow")
	}
	r.now = r.now.Add(2 * time.Minute)
	if held(t, r.round()).Annotations[adminapi.PausedAnnotation] != "" {
		t.Error("they still wait for a decision")
	}
}

// lateWriter is a backend that publishes one more record to a log just before the log is deleted.
type lateWriter struct {
	*membackend.Backend
	once sync.Once
}

func (b *lateWriter) write(ctx context.Context, log string) {
	// Ignore the error, because the test fails anyway if the record is missing.
	b.once.Do(func() { _ = b.Publish(ctx, log, &backend.Record{Data: []byte("late")}) })
}

func (b *lateWriter) DeleteLog(ctx context.Context, log string) error {
	b.write(ctx, log)
	return b.Backend.DeleteLog(ctx, log)
}

func (b *lateWriter) DeleteIf(ctx context.Context, log string, drained backend.Drained) (bool, error) {
	b.write(ctx, log)
	return b.Backend.DeleteIf(ctx, log, drained)
}

// A dispatcher that the controller cannot reach may store an event after the log was found empty. The log must then be kept.
func TestALogThatGetsAnEventAfterItsCountIsNotDeleted(t *testing.T) {
	c := greetStep(2)
	c.Status.Place.Home = "late"
	r := remove(t, c)
	if err := r.swap.Add("late", &lateWriter{Backend: membackend.New(membackend.Options{})}); err != nil {
		t.Fatal(err)
	}
	if s, err := r.Settings(t.Context()); err == nil {
		s.State.Backends["late"] = backends.Spec{Kind: "nats"}
	}
	r.log("late", "n/greet-kn-sequence-2", "s2")
	if !r.served() || r.lag("n/greet-kn-sequence-2", "s2") != 1 {
		t.Error("the event is lost, or nobody delivers it")
	}
}

func TestLostPosition_StaysUntilItsRetainedEventsHaveMoved(t *testing.T) {
	c := greetStep(2)
	c.Spec.Retain = "24h"
	r := remove(t, c, greetObject(2))
	r.stamp()
	retained := backend.SideLog("n/greet-kn-sequence-2", "s2", "delivered-1761130800-10800-0")
	r.log("a", "n/greet-kn-sequence-2", "s2")
	r.log("a", retained, "s2")
	r.publish("a", retained)
	r.now = r.deleted.Add(time.Hour)
	if len(r.round()) != 1 || !r.served() {
		t.Fatal("it has left with a retained event")
	}
	r.ack("a", retained, "s2")
	if r.round(); len(r.round()) > 0 {
		t.Error("it stays although the event has moved")
	}
}

func TestLostPosition_KeepsItsRetainedEventsWhenItsFlowIsLengthenedAgain(t *testing.T) {
	const part = "delivered-1761130800-10800-0"
	c := greetStep(2)
	c.Spec.Retain = "24h"
	r := remove(t, c, greetObject(3), greetStep(0))
	retained := backend.SideLog("n/greet-kn-sequence-2", "s2", part)
	r.log("a", "n/greet-kn-sequence-0", "s0")
	r.log("a", "n/greet-kn-sequence-2", "s2")
	r.log("a", retained, "s2")
	r.publish("a", retained)
	if r.round(); len(r.round()) != 1 {
		t.Error("it keeps Knative from making the step")
	}
	if n := r.lag(backend.SideLog("n/greet-kn-sequence-0", "s0", part+"-from-2"), "s0"); n != 1 {
		t.Errorf("the first position has %d of its retained events, want 1", n)
	}
}
