package reconcile

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

var epoch = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

func sub(uid string, generation int64) eventingduckv1.SubscriberSpec {
	return eventingduckv1.SubscriberSpec{UID: types.UID(uid), Generation: generation, SubscriberURI: apis.HTTP("x")}
}

func at(state v1alpha1.PositionState, s eventingduckv1.SubscriberSpec, ago time.Duration) v1alpha1.Position {
	p := v1alpha1.Position{Subscriber: s, State: state}
	if ago >= 0 {
		since := metav1.NewTime(epoch.Add(-ago))
		p.Since = &since
	}
	return p
}

// show formats each position as "uid:State".
func show(ps []v1alpha1.Position) string {
	var out []string
	for _, p := range ps {
		out = append(out, string(p.Subscriber.UID)+":"+string(p.State))
	}
	return strings.Join(out, " ")
}

func TestPositionsFollowSpecSubscribers(t *testing.T) {
	const never = -1
	tests := []struct {
		name    string
		have    []v1alpha1.Position
		spec    []eventingduckv1.SubscriberSpec
		want    string
		changed bool
	}{
		{"a new one is pending", nil, []eventingduckv1.SubscriberSpec{sub("a", 1)}, "a:Pending", true},
		{"one that cannot be used gets none", nil, []eventingduckv1.SubscriberSpec{{UID: "a"}}, "", false},
		{"one without a uid gets none", nil, []eventingduckv1.SubscriberSpec{sub("", 1)}, "", false},
		{"twice the same is one", nil, []eventingduckv1.SubscriberSpec{sub("a", 1), sub("a", 1)}, "a:Pending", true},
		{"nothing to do", []v1alpha1.Position{at(v1alpha1.Active, sub("a", 1), never)}, []eventingduckv1.SubscriberSpec{sub("a", 1)}, "a:Active", false},
		{"a later generation is noted", []v1alpha1.Position{at(v1alpha1.Active, sub("a", 1), never)}, []eventingduckv1.SubscriberSpec{sub("a", 2)}, "a:Active", true},
		{"one that leaves drains", []v1alpha1.Position{at(v1alpha1.Active, sub("a", 1), never)}, nil, "a:Draining", true},
		{"one that was not made yet leaves at once", []v1alpha1.Position{at(v1alpha1.Pending, sub("a", 1), never)}, nil, "a:Leaving", true},
		{"one that comes back while it drains", []v1alpha1.Position{at(v1alpha1.Draining, sub("a", 1), 0)}, []eventingduckv1.SubscriberSpec{sub("a", 1)}, "a:Active", true},
		{"one that comes back while it is held", []v1alpha1.Position{at(v1alpha1.Held, sub("a", 1), 0)}, []eventingduckv1.SubscriberSpec{sub("a", 1)}, "a:Active", true},
		{"one that comes back too late is finished first", []v1alpha1.Position{at(v1alpha1.Leaving, sub("a", 1), 0)}, []eventingduckv1.SubscriberSpec{sub("a", 1)}, "a:Leaving", false},
		{
			"a lost update and its repair",
			[]v1alpha1.Position{at(v1alpha1.Active, sub("a", 1), never), at(v1alpha1.Active, sub("b", 1), never)},
			[]eventingduckv1.SubscriberSpec{sub("b", 1), sub("c", 1)},
			"a:Draining b:Active c:Pending", true,
		},
	}
	for _, tt := range tests {
		c := &v1alpha1.SidestepChannel{}
		c.Spec.Subscribers, c.Status.Positions = tt.spec, tt.have
		got, changed := positions(c, epoch)
		if show(got) != tt.want || changed != tt.changed {
			t.Errorf("%s: %q (changed %v), want %q", tt.name, show(got), changed, tt.want)
		}
		for _, p := range got {
			if gone := p.State == v1alpha1.Draining || p.State == v1alpha1.Held; gone != (p.Since != nil) && p.State != v1alpha1.Leaving {
				t.Errorf("%s: %s since %v", tt.name, p.State, p.Since)
			}
		}
	}
}

// This test covers Position.Since. The transitions between states are tested in package remover.
func TestAPositionKnowsSinceWhenItsSubscriptionIsGone(t *testing.T) {
	p := at(v1alpha1.Active, sub("a", 1), -1)
	for _, step := range []struct {
		facts remover.Facts
		want  v1alpha1.PositionState
		since bool
	}{
		{remover.Facts{Left: true}, v1alpha1.Draining, true},
		{remover.Facts{Named: true}, v1alpha1.Active, false},
		{remover.Facts{Left: true, Recent: true}, v1alpha1.Draining, true},
		{remover.Facts{Recent: true}, v1alpha1.Held, true},
		{remover.Facts{Left: true, Late: true, Shared: true}, v1alpha1.Moving, true},
		{remover.Facts{}, v1alpha1.Leaving, true},
		{remover.Facts{Named: true}, v1alpha1.Leaving, true},
	} {
		was := p.State
		if changed := advance(&p, step.facts, epoch); p.State != step.want || (p.Since != nil) != step.since || changed != (was != p.State) {
			t.Errorf("%s becomes %s since %v (changed %v) with %+v, want %s", was, p.State, p.Since, changed, step.facts, step.want)
		}
	}
}

func TestWhatAgesIsLookedAtInTime(t *testing.T) {
	if d := nextPoll([]v1alpha1.Position{at(v1alpha1.Active, sub("a", 1), -1)}, epoch); d != 0 {
		t.Errorf("what is there is looked at in %v", d)
	}
	held := at(v1alpha1.Held, sub("a", 1), 10*time.Second)
	if d := nextPoll([]v1alpha1.Position{held}, epoch); d != grace-10*time.Second {
		t.Errorf("what is held is looked at in %v", d)
	}
	draining := at(v1alpha1.Draining, sub("b", 1), 0)
	if d := nextPoll([]v1alpha1.Position{held, draining}, epoch); d != drainPoll {
		t.Errorf("what drains is looked at in %v", d)
	}
}
