package reconcile

import (
	"net/url"
	"testing"
	"time"

	"knative.dev/pkg/apis"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/installation"
	"github.com/sidestep-dev/sidestep/sequence"
)

// living returns a live channel with the subscription "i".
func living(name string) *v1alpha1.SidestepChannel {
	c, s := named(name), sub("i", 1)
	c.Spec.Subscribers = append(c.Spec.Subscribers, s)
	c.Status.Backend, c.Status.Place = "embedded", &v1alpha1.Place{Home: "a"}
	c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, s, -1)}
	return c
}

func TestADeletedFlowIsHeldForItsEventInAnInnerFlow(t *testing.T) {
	outer := greetStep(0)
	s := &outer.Spec.Subscribers[0]
	s.SubscriberURI, s.ReplyURI = apis.HTTP(sequence.Host("n", "inner", "")), nil
	outer.Spec.AwaitFlows, outer.Status.Positions[0].Subscriber = true, *s
	r := remove(t, outer, living("inner"))
	r.stamp()
	r.log("a", "n/greet-kn-sequence-0", "s0")
	r.log("a", "n/inner", "i")
	fields := url.Values{"returns": {string(flow.Returns("").Push(flow.Return{UID: "s0"}))}}
	called := &backend.Record{Header: []backend.Header{{Name: flow.ContextHeader, Value: fields.Encode() + ";mac"}}}
	if err := r.swap.Member("a").Publish(t.Context(), "n/inner", called); err != nil {
		t.Fatal(err)
	}
	r.publish("a", "n/inner") // an event that does not belong to the outer flow
	if !r.served() {
		t.Fatal("it does not drain")
	}
	r.now = r.deleted.Add(time.Minute)
	r.round()
	r.now = r.now.Add(2 * installation.ReturnedStays)
	if lag := held(t, r.round()).Status.Lag; lag == nil || *lag != 1 {
		t.Error("the status does not tell of one event")
	}
	r.ack("a", "n/inner", "i")
	if r.round(); len(r.round()) != 1 {
		t.Error("it is held although its event has ended")
	}
}

func TestAWaitForAnAnswerIsNotTheOldestEvent(t *testing.T) {
	c := living("inner")
	r := remove(t, named("other"), c)
	journal := backend.SideLog("n/inner", "i", sidelog.JoinJournal)
	r.log("a", "n/inner", "i")
	r.log("a", journal, "i")
	for lag, log := range []string{journal, "n/inner"} {
		r.publish("a", log)
		r.round()
		if err := r.Client.Get(t.Context(), client.ObjectKeyFromObject(c), c); err != nil {
			t.Fatal(err)
		}
		if s := c.Status; s.Lag == nil || *s.Lag != int64(lag) || (s.OldestUnsettled != nil) != (lag > 0) {
			t.Errorf("with %d events that are due the oldest is %v", lag, s.OldestUnsettled)
		}
	}
}
