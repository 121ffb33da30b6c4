package watch

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestAChannelRefusesEventsWhileItsSubscriptionHasNoGroup(t *testing.T) {
	a := eventingduckv1.SubscriberSpec{UID: "a", SubscriberURI: parsed(t, "http://a")}
	b := eventingduckv1.SubscriberSpec{UID: "b", SubscriberURI: parsed(t, "http://b")}
	in := func(c *v1alpha1.SidestepChannel, states ...v1alpha1.PositionState) *v1alpha1.SidestepChannel {
		c.Status.Positions = c.Status.Positions[:len(states)]
		for i, state := range states {
			c.Status.Positions[i].State = state
		}
		return c
	}
	left := in(made("c", a), v1alpha1.Held)
	left.Spec.Subscribers = nil
	broker := made("b-kn-broker")
	broker.Spec.Broker = &v1alpha1.BrokerOfChannel{Name: "b", UID: "b"}
	for name, tt := range map[string]struct {
		c       *v1alpha1.SidestepChannel
		refuses bool
	}{
		"no subscription":               {made("c"), false},
		"an unusable subscription":      {in(made("c", eventingduckv1.SubscriberSpec{UID: "a"})), false},
		"the subscription has left":     {left, false},
		"a second subscription is made": {in(made("c", a, b), v1alpha1.Active, v1alpha1.Pending), false},
		"no position yet":               {in(made("c", a)), true},
		"no group yet":                  {in(made("c", a), v1alpha1.Pending), true},
		"a Broker without its group":    {broker, true},
		"a Sequence without its step":   {made("s-kn-sequence-1"), true},
		"a Parallel without its filter": {made("p-kn-parallel"), true},
		"a branch without its step":     {made("p-kn-parallel-0"), true},
		"a Sequence with its step":      {made("s-kn-sequence-1", a), false},
	} {
		table, _, _ := Table([]*v1alpha1.SidestepChannel{tt.c}, Options{})
		if why := table.Channels[0].Refuses; (why != "") != tt.refuses {
			t.Errorf("%s: refuses: %q", name, why)
		}
	}
}

func TestAParallelRefusesEventsUntilEachBranchHasItsFilter(t *testing.T) {
	for name, tt := range map[string]struct {
		edit    func(front, second *v1alpha1.SidestepChannel)
		refuses bool
	}{
		"both filters are there": {func(_, _ *v1alpha1.SidestepChannel) {}, false},
		"one is not subscribed":  {func(front, _ *v1alpha1.SidestepChannel) { front.Status.Positions = front.Status.Positions[:1] }, true},
		"one has no group yet":   {func(front, _ *v1alpha1.SidestepChannel) { front.Status.Positions[1].State = v1alpha1.Pending }, true},
		"its channel is new": {func(front, second *v1alpha1.SidestepChannel) {
			front.Status.Positions, second.Status = front.Status.Positions[:1], v1alpha1.SidestepChannelStatus{}
		}, true},
		"its branch is being removed": {func(front, second *v1alpha1.SidestepChannel) {
			front.Status.Positions, second.DeletionTimestamp = front.Status.Positions[:1], &metav1.Time{Time: time.Now()}
		}, false},
		"Knative will not subscribe it": {func(front, second *v1alpha1.SidestepChannel) {
			front.Status.Positions = front.Status.Positions[:1]
			second.Conditions().MarkFalse(v1alpha1.ConditionBranchSubscribed, "ParallelNotUpdated", "")
		}, false},
	} {
		var filters []eventingduckv1.SubscriberSpec
		for _, name := range []string{"p-kn-parallel-filter-0", "p-kn-parallel-filter-1"} {
			filters = append(filters, eventingduckv1.SubscriberSpec{UID: types.UID(name), Name: &name, SubscriberURI: parsed(t, "http://a")})
		}
		front, second := made("p-kn-parallel", filters...), made("p-kn-parallel-1")
		tt.edit(front, second)
		table, _, _ := Table([]*v1alpha1.SidestepChannel{front, made("p-kn-parallel-0"), second, made("other-kn-parallel-2")}, Options{})
		if why := table.Channels[0].Refuses; (why != "") != tt.refuses || tt.refuses && !strings.Contains(why, "p-kn-parallel-filter-1") {
			t.Errorf("%s: refuses: %q", name, why)
		}
	}
}

func TestAPanicCostsOnlyItsOwnChannel(t *testing.T) {
	to := func(uid, url string) eventingduckv1.SubscriberSpec {
		return eventingduckv1.SubscriberSpec{UID: "u-" + types.UID(uid), SubscriberURI: parsed(t, url)}
	}
	trigger := made("trigger", to("trigger", "http://fine"))
	trigger.Spec.Trigger = &v1alpha1.TriggerOfChannel{Broker: "n/b"}
	all := []*v1alpha1.SidestepChannel{made("buggy", to("1", "http://fine"), to("2", "http://bug")), trigger, made("fine", to("3", "http://fine"))}
	var log testlog.Buffer
	table, _, problems := Table(all, Options{
		logger: log.Logger(),
		ByReference: func(url string) bool {
			if url == "http://bug" {
				panic(panics.Injected{})
			}
			return false
		},
		Filter: func(c *v1alpha1.SidestepChannel) (*filter.Filter, error) {
			if c == trigger {
				panic(panics.Injected{})
			}
			return nil, nil
		},
	})
	v, err := flow.NewView(1, table, nil)
	if err != nil {
		t.Fatal(err)
	}
	if c := v.ByName("n", "fine"); c.Refuses != "" || len(c.Subscriptions) != 1 {
		t.Errorf("the other channel: %+v", c)
	}
	if c := v.ByName("n", "buggy"); c.Refuses == "" || len(c.Hosts) == 0 {
		t.Errorf("senders get no 503: %+v", c)
	}
	if c := v.ByLog("n/trigger"); c.Trigger == nil || len(c.Subscriptions) != 1 || !c.Subscriptions[0].Paused {
		t.Errorf("the Trigger's events do not wait: %+v", c)
	}
	if len(problems) != 2 || slices.ContainsFunc(problems, func(p Problem) bool { return !errors.Is(p.Err, panics.ErrInternal) }) {
		t.Errorf("problems: %v", problems)
	}
}

func TestAPanicAtOneObjectEndsNoWatch(t *testing.T) {
	w := &Watcher{Logger: new(testlog.Buffer).Logger()}
	h := w.handler(func(string, any) bool { panic(panics.Injected{}) })
	before := panics.Count()
	h.OnAdd(made("c"), false)
	h.OnDelete(made("c"))
	if n := panics.Count() - before; n != 2 {
		t.Errorf("%d panics are counted, want 2", n)
	}
}
