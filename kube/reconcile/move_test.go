package reconcile

import (
	"testing"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestEarlyDeletionIsTakenBackBeforeAGroupIsMade(t *testing.T) {
	active := func(uid string) v1alpha1.Position { return at(v1alpha1.Active, sub(uid, 1), -1) }
	tests := []struct {
		was       v1alpha1.EarlyDeletion
		positions []v1alpha1.Position
		want      v1alpha1.EarlyDeletion
	}{
		{v1alpha1.EarlyAllowed, []v1alpha1.Position{active("a")}, v1alpha1.EarlyAllowed},
		{v1alpha1.EarlyAllowed, []v1alpha1.Position{active("a"), at(v1alpha1.Pending, sub("b", 1), -1)}, v1alpha1.EarlyEnding},
		{v1alpha1.EarlyAllowed, []v1alpha1.Position{at(v1alpha1.Draining, sub("a", 1), 0)}, v1alpha1.EarlyEnding},
		{v1alpha1.EarlyAllowed, nil, v1alpha1.EarlyEnding},
		{v1alpha1.EarlyEnding, []v1alpha1.Position{active("a")}, v1alpha1.EarlyEnding},
		{"", []v1alpha1.Position{active("a"), active("b")}, ""},
	}
	for _, tt := range tests {
		c := named("c")
		c.Status.EarlyDeletion, c.Status.Positions = tt.was, tt.positions
		w := &work{c: c}
		if changed := w.endEarlyDeletion(); c.Status.EarlyDeletion != tt.want || changed != (tt.was != tt.want) {
			t.Errorf("%q with %s: %q, changed %v; want %q", tt.was, show(tt.positions), c.Status.EarlyDeletion, changed, tt.want)
		}
	}
}
