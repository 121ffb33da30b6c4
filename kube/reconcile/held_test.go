package reconcile

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"knative.dev/pkg/apis"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
)

// round reconciles all channels a few times.
func (r *removal) round() (all []v1alpha1.SidestepChannel) {
	r.t.Helper()
	for range 8 {
		r.now = r.now.Add(minLagPoll / 8)
		var list v1alpha1.SidestepChannelList
		if err := r.Client.List(r.t.Context(), &list); err != nil {
			r.t.Fatal(err)
		}
		for i := range list.Items {
			// Ignore errors from the parts of a channel that this fixture does not set up.
			_, _ = r.Reconcile(r.t.Context(), ctrl.Request{NamespacedName: client.ObjectKeyFromObject(&list.Items[i])})
		}
		r.Dispatchers.Round(r.t.Context())
		all = list.Items
	}
	return all
}

// stamp makes the fake API server set creation timestamps, and declares backend "a" as embedded.
func (r *removal) stamp() {
	if s, err := r.Settings(r.t.Context()); err == nil {
		s.State.Backends = map[string]backends.Spec{"a": {Kind: "embedded"}}
	}
	r.Client = interceptor.NewClient(r.Client.(client.WithWatch), interceptor.Funcs{
		Create: func(ctx context.Context, c client.WithWatch, o client.Object, opts ...client.CreateOption) error {
			o.SetCreationTimestamp(metav1.NewTime(r.now))
			return c.Create(ctx, o, opts...)
		},
	})
}

// nextEvent returns the next recorded Kubernetes event, or "" if there is none.
func (r *removal) nextEvent() string {
	select {
	case text := <-r.events.Events:
		return text
	default:
		return ""
	}
}

// held returns the one channel in all that keeps a removed subscription's events.
func held(t *testing.T, all []v1alpha1.SidestepChannel) *v1alpha1.SidestepChannel {
	t.Helper()
	var found *v1alpha1.SidestepChannel
	for i := range all {
		if channellog.IsHeld(&all[i]) {
			if found != nil {
				t.Fatalf("events are held in %s and %s", found.Name, all[i].Name)
			}
			found = &all[i]
		}
	}
	if found == nil {
		t.Fatalf("no events are held, of %d channels", len(all))
	}
	return found
}

// lag returns the number of unacked records that a group has in a log.
func (r *removal) lag(log, group string) int64 {
	r.t.Helper()
	lag, err := r.swap.Lag(r.t.Context(), log, group)
	if err != nil && !errors.Is(err, backend.ErrNotFound) {
		r.t.Fatal(err)
	}
	return lag.Records
}

// undelivered sets up a channel that was deleted a minute ago while its step was down, with three events in its log.
func undelivered(t *testing.T) *removal {
	t.Helper()
	c, s := named("c"), sub("s", 1)
	s.Name = new(string)
	*s.Name = "greet"
	c.Spec.Subscribers = append(c.Spec.Subscribers, s)
	c.Status.Backend, c.Status.Place = "embedded", &v1alpha1.Place{Home: "a"}
	c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, s, -1)}
	r := remove(t, c)
	r.stamp()
	r.log("a", "n/c", "s")
	for range 3 {
		r.publish("a", "n/c")
	}
	if all := r.round(); len(all) != 1 || r.lag("n/c", "s") != 3 {
		t.Fatal("it does not drain")
	}
	r.now = r.deleted.Add(time.Minute)
	return r
}

func TestEventsOfADeletedChannelWaitUntilSomebodyDecides(t *testing.T) {
	r := undelivered(t)
	r.round()
	all := r.round()
	if len(all) != 1 || r.lag("n/c", "s") != 0 {
		t.Fatalf("%d channels are there, want that of the held events alone", len(all))
	}
	h := held(t, all)
	log := "n/" + h.Name
	if n := r.lag(log, "s"); n != 3 || h.Annotations[adminapi.PausedAnnotation] != "true" || h.Annotations[adminapi.RemovedAnnotation] != "c" {
		t.Fatalf("%d events are held, want 3: %+v", n, h.ObjectMeta)
	}
	if got := r.nextEvent(); !strings.Contains(got, "3 events") || !strings.Contains(got, "greet") || !strings.Contains(got, "kubectl sidestep removed") {
		t.Errorf("told %s", got)
	}
	if c := h.Conditions().GetCondition(v1alpha1.ConditionDrained); !c.IsFalse() || !strings.Contains(c.Message, "3 events") {
		t.Errorf("the status says %+v", c)
	}

	t.Run("their subscription is back", func(t *testing.T) {
		c, s := named("c"), sub("another", 1)
		c.UID, s.Name = "later", h.Spec.Subscribers[0].Name
		c.Spec.Subscribers = append(c.Spec.Subscribers, s)
		if err := r.Client.Create(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		all := r.round()
		if n := r.lag(backend.SideLog("n/c", "another", channel.HeldPurpose), "another"); n != 3 || len(all) != 1 {
			t.Errorf("%d events wait for the subscription, want 3; %d channels are there", n, len(all))
		}
	})
}

func TestHeldEventsAreDroppedIfSomebodySaysSoOrNobodyDecides(t *testing.T) {
	for name, act := range map[string]func(*removal, *v1alpha1.SidestepChannel) error{
		"dropped": func(r *removal, h *v1alpha1.SidestepChannel) error { return r.Client.Delete(r.t.Context(), h) },
		"too old": func(r *removal, _ *v1alpha1.SidestepChannel) error {
			r.now = r.now.Add(channel.DefaultKeepDeadLetters + time.Hour)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := undelivered(t)
			h := held(t, r.round())
			r.nextEvent()
			if err := act(r, h); err != nil {
				t.Fatal(err)
			}
			if all := r.round(); len(all) > 0 || r.lag("n/"+h.Name, "s") > 0 {
				t.Errorf("still there: %+v", all)
			}
			if got := r.nextEvent(); !strings.Contains(got, "3 events") {
				t.Errorf("told %s", got)
			}
		})
	}
}

func TestEventsOfAChannelThatKeepsNoDeadLettersAreDropped(t *testing.T) {
	r := undelivered(t)
	r.edit(func(c *v1alpha1.SidestepChannel) { c.Spec.KeepDeadLetters = "0s" })
	if all := r.round(); len(all) > 0 {
		t.Errorf("still there: %+v", all)
	}
	if got := r.nextEvent(); !strings.Contains(got, "3 events are dropped") {
		t.Errorf("told %s", got)
	}
}

// A removed subscription's consumer group must be deleted. Otherwise the channel's log would retain every new event for that group.
func TestEventsOfARemovedSubscriptionLeaveTheChannel(t *testing.T) {
	c, gone := named("c"), sub("s", 1)
	c.Status.Backend, c.Status.Place = "embedded", &v1alpha1.Place{Home: "a"}
	c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, gone, -1)}
	r := remove(t, c)
	r.stamp()
	c = new(v1alpha1.SidestepChannel)
	*c = *named("stays")
	c.UID = "stays"
	c.Status.Backend, c.Status.Place = "embedded", &v1alpha1.Place{Home: "a"}
	c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, gone, -1)}
	if err := r.Client.Create(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	r.log("a", "n/c", "none")
	r.log("a", "n/stays", "s")
	r.publish("a", "n/stays")
	r.round()
	if n := r.lag("n/stays", "s"); n != 1 {
		t.Fatalf("%d events are left, want 1", n)
	}
	r.now = r.now.Add(2 * grace)
	h := held(t, r.round())
	if n := r.lag("n/"+h.Name, "s"); n != 1 || h.Annotations[adminapi.RemovedAnnotation] != "stays" {
		t.Errorf("%d events are held for %+v", n, h.Annotations)
	}
	if _, err := r.swap.Lag(t.Context(), "n/stays", "s"); !errors.Is(err, backend.ErrNotFound) {
		t.Errorf("the group is still in the log: %v", err)
	}
	if err := r.Client.Get(t.Context(), client.ObjectKeyFromObject(c), c); apierrors.IsNotFound(err) || len(c.Status.Positions) > 0 {
		t.Errorf("%v, positions %s", err, show(c.Status.Positions))
	}
}

// edit changes the channel c.
func (r *removal) edit(change func(*v1alpha1.SidestepChannel)) {
	r.t.Helper()
	c := new(v1alpha1.SidestepChannel)
	if err := r.Client.Get(r.t.Context(), types.NamespacedName{Namespace: "n", Name: "c"}, c); err != nil {
		r.t.Fatal(err)
	}
	change(c)
	status := c.Status
	if err := r.Client.Update(r.t.Context(), c); err != nil {
		r.t.Fatal(err)
	}
	c.Status = status
	if err := r.Client.Status().Update(r.t.Context(), c); err != nil {
		r.t.Fatal(err)
	}
}

// Deleting a flow must preserve its events even if the subscriber is invalid, because users delete and reapply flows to fix them.
func TestEventsOfASubscriberThatCannotBeUsedAreHeldToo(t *testing.T) {
	r := undelivered(t)
	r.edit(func(c *v1alpha1.SidestepChannel) {
		c.Spec.Subscribers[0].SubscriberURI = &apis.URL{Scheme: "ftp", Host: "x"}
		c.Status.Positions[0].Subscriber = c.Spec.Subscribers[0]
	})
	if h := held(t, r.round()); r.lag("n/"+h.Name, "s") != 3 || *h.Spec.Subscribers[0].Name != "greet" {
		t.Errorf("%d events are held for %+v", r.lag("n/"+h.Name, "s"), h.Spec.Subscribers)
	}
}

func TestHeldEventsDoNotGoBackWhileMoreAreToCome(t *testing.T) {
	r := undelivered(t)
	r.round()
	h := held(t, r.round())
	c, s := named("c"), sub("another", 1)
	c.UID, s.Name = "later", h.Spec.Subscribers[0].Name
	c.Status.Place = &v1alpha1.Place{Home: "a"}
	c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Moving, h.Spec.Subscribers[0], 0), at(v1alpha1.Active, s, -1)}
	if err := r.Client.Create(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	r.log("a", "n/c", "another")
	r.now = r.now.Add(time.Hour)
	_, _ = r.Reconcile(t.Context(), ctrl.Request{NamespacedName: client.ObjectKeyFromObject(h)}) // the incomplete fixture causes errors
	if err := r.Client.Get(t.Context(), client.ObjectKeyFromObject(h), h); err != nil || !h.DeletionTimestamp.IsZero() {
		t.Errorf("the channel that is being filled is deleted: %v", err)
	}
}

func TestAnOrderedChannelThatIsDeletedWhileItMovesHasItsEventsHeld(t *testing.T) {
	c, s := named("c"), sub("s", 1)
	c.Spec.Ordering, c.Spec.Subscribers = v1alpha1.PerKey, append(c.Spec.Subscribers, s)
	c.Status.Backend, c.Status.Place = "embedded", &v1alpha1.Place{Home: "a", Former: []string{"b"}}
	c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, s, -1)}
	r := remove(t, c)
	r.stamp()
	for _, member := range []string{"b", "a"} {
		r.log(member, "n/c", "s")
		r.publish(member, "n/c")
	}
	r.now = r.deleted.Add(time.Minute)
	r.round()
	if all := r.round(); len(all) != 1 || r.lag("n/"+held(t, all).Name, "s") != 2 {
		t.Errorf("%d channels are there", len(all))
	}
}

func TestHeldDeadLettersCountAsEvents(t *testing.T) {
	r := undelivered(t)
	dead := backend.SideLog("n/c", "s", "dead-letters")
	r.log("a", dead, "s")
	r.publish("a", dead)
	r.round()
	if lag := held(t, r.round()).Status.Lag; lag == nil || *lag != 4 {
		t.Error("the status does not tell of 3 events and a dead letter")
	}
}
