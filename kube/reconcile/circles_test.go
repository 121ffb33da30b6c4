package reconcile

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

func TestTheCirclesOfAllDispatchersAreMerged(t *testing.T) {
	sees := func(circles map[string][]string) reply {
		return reply{answer: &dispatcherstatus.Answer{Circles: circles}}
	}
	got := circlesIn([]reply{
		sees(map[string][]string{"ns/b": {"ns/one", "ns/two"}}),
		{err: errors.New("no answer")},
		sees(nil),
		sees(map[string][]string{"ns/b": {"ns/three", "ns/two"}, "other/b": {"other/self"}}),
	})
	if want := "map[ns/b:[ns/one ns/three ns/two] other/b:[other/self]]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestTheConditionOfACircleGoesWhenItHasEnded(t *testing.T) {
	d := NewDispatchers(fake.NewClientBuilder().Build(), "sys", nil, "1", slog.New(slog.DiscardHandler))
	d.circles = map[string][]string{"ns/b": {"ns/self"}}
	w := &work{Reconciler: &Reconciler{Dispatchers: d}, c: new(v1alpha1.SidestepChannel)}
	w.c.Namespace, w.c.Name = "ns", "b"
	w.c.Spec.Broker = &v1alpha1.BrokerOfChannel{Name: "b"}
	w.circle()
	if is := w.c.Conditions().GetCondition(v1alpha1.ConditionCircleFree); !is.IsFalse() {
		t.Fatalf("during the circle the condition is %+v", is)
	}

	d.pollWarnings(t.Context())
	if len(d.changed) != 1 || (<-d.changed).Object.Name != "b" {
		t.Error("the Broker's channel is not reconciled")
	}
	w.circle()
	if is := w.c.Conditions().GetCondition(v1alpha1.ConditionCircleFree); is != nil {
		t.Errorf("after the circle the condition is %+v", is)
	}
	if d.pollWarnings(t.Context()); len(d.changed) > 0 {
		t.Error("the channel is reconciled though nothing has changed")
	}
}

func TestLimitsKept_IsFalseWhileADispatcherSaysSo(t *testing.T) {
	d := NewDispatchers(fake.NewClientBuilder().Build(), "sys", nil, "1", slog.New(slog.DiscardHandler))
	d.notKept = map[string][]string{"ns/c": {"not kept"}}
	w := &work{Reconciler: &Reconciler{Dispatchers: d}, c: new(v1alpha1.SidestepChannel)}
	w.c.Namespace, w.c.Name = "ns", "c"
	for _, want := range []bool{true, false} {
		w.limitsKept()
		if d.pollWarnings(t.Context()); w.c.Conditions().GetCondition(v1alpha1.ConditionLimitsKept).IsFalse() != want || len(d.changed) != 1 {
			t.Errorf("%d reconciliations, conditions %+v", len(d.changed), w.c.Status.Conditions)
		}
	}
}
