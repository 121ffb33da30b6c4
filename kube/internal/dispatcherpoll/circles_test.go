package dispatcherpoll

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
	sees := func(circles map[string][]string) Reply {
		return Reply{Answer: &dispatcherstatus.Answer{Circles: circles}}
	}
	got := circlesIn([]Reply{
		sees(map[string][]string{"ns/b": {"ns/one", "ns/two"}}),
		{Err: errors.New("no answer")},
		sees(nil),
		sees(map[string][]string{"ns/b": {"ns/three", "ns/two"}, "other/b": {"other/self"}}),
	})
	if want := "map[ns/b:[ns/one ns/three ns/two] other/b:[other/self]]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestTheConditionOfACircleGoesWhenItHasEnded(t *testing.T) {
	d := New(fake.NewClientBuilder().Build(), "sys", nil, "1", slog.New(slog.DiscardHandler))
	d.circles = map[string][]string{"ns/b": {"ns/self"}}
	c := new(v1alpha1.SidestepChannel)
	c.Namespace, c.Name = "ns", "b"
	c.Spec.Broker = &v1alpha1.BrokerOfChannel{Name: "b"}
	MarkCircle(d, c)
	if is := c.Conditions().GetCondition(v1alpha1.ConditionCircleFree); !is.IsFalse() {
		t.Fatalf("during the circle the condition is %+v", is)
	}

	d.pollWarnings(t.Context())
	if len(d.changed) != 1 || (<-d.changed).Object.Name != "b" {
		t.Error("the Broker's channel is not reconciled")
	}
	MarkCircle(d, c)
	if is := c.Conditions().GetCondition(v1alpha1.ConditionCircleFree); is != nil {
		t.Errorf("after the circle the condition is %+v", is)
	}
	if d.pollWarnings(t.Context()); len(d.changed) > 0 {
		t.Error("the channel is reconciled though nothing has changed")
	}
}

func TestLimitsKept_IsFalseWhileADispatcherSaysSo(t *testing.T) {
	d := New(fake.NewClientBuilder().Build(), "sys", nil, "1", slog.New(slog.DiscardHandler))
	d.notKept = map[string][]string{"ns/c": {"not kept"}}
	c := new(v1alpha1.SidestepChannel)
	c.Namespace, c.Name = "ns", "c"
	for _, want := range []bool{true, false} {
		MarkLimitsKept(d, c)
		if d.pollWarnings(t.Context()); c.Conditions().GetCondition(v1alpha1.ConditionLimitsKept).IsFalse() != want || len(d.changed) != 1 {
			t.Errorf("%d reconciliations, conditions %+v", len(d.changed), c.Status.Conditions)
		}
	}
}
