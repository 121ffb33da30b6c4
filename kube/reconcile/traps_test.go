package reconcile

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestTraps_NameAnUnreadableAnnotation(t *testing.T) {
	c, p := named("c"), at(v1alpha1.Active, sub("a", 1), -1)
	p.Step = &v1alpha1.Step{Ref: &v1alpha1.ObjectRef{Kind: "JobSink", Name: "job"}, Annotations: map[string]string{"sidestep.dev/answers-within": "soon"}}
	c.Status.Positions = []v1alpha1.Position{p}
	(&work{c: c}).traps(t.Context())
	if got := c.Conditions().GetCondition(v1alpha1.ConditionTrapFree).GetMessage(); !strings.HasPrefix(got, "JobSink job") || !strings.Contains(got, "7d is taken") {
		t.Errorf("the condition says %q", got)
	}
}
