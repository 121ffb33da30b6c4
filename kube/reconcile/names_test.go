package reconcile

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/controller-runtime/pkg/event"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

func TestAFlowThatTakesNamesSaysThatItsStoreCannotDecideOnThem(t *testing.T) {
	workflow := func(definition string) v1alpha1.SidestepChannelSpec {
		return v1alpha1.SidestepChannelSpec{Workflow: &v1alpha1.WorkflowOfChannel{Definition: definition}}
	}
	s := &System{
		Reader: fake.NewClientBuilder().Build(), state: new(clusterbackends.State), changed: make(chan event.TypedGenericEvent[*corev1.ConfigMap], 1),
	}
	for name, tt := range map[string]struct {
		spec v1alpha1.SidestepChannelSpec
		says bool
	}{
		"plain":           {v1alpha1.SidestepChannelSpec{}, false},
		"s-kn-sequence-0": {v1alpha1.SidestepChannelSpec{Deduplicate: "1h"}, true},
		"s-kn-sequence-1": {v1alpha1.SidestepChannelSpec{Deduplicate: "1h"}, false},
		"cron":            {workflow(`{"schedule":{"cron":"0 3 * * *"}}`), true},
		"every":           {workflow(`{"schedule":{"every":{"hours":1}}}`), true},
		"on-events":       {workflow(`{"schedule":{"on":{}}}`), false},
	} {
		w := &work{c: &v1alpha1.SidestepChannel{Spec: tt.spec}}
		w.c.Name = name
		for _, flaw := range []string{"it ignores If-None-Match", ""} {
			s.namesFlawed(flaw)
			if len(s.changed) == 0 {
				t.Fatal("the channels are not reconciled")
			}
			<-s.changed
			settings, err := s.Settings(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			w.settings = &settings
			w.runsOnce()
			if is := w.c.Conditions().GetCondition(v1alpha1.ConditionRunsOnce); (is != nil) != (tt.says && flaw != "") || is != nil && is.Message != flaw {
				t.Errorf("%s, with the flaw %q: the condition is %+v", name, flaw, is)
			}
		}
	}
}
