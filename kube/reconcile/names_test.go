package reconcile

import (
	"testing"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestAFlowThatTakesNamesSaysThatItsStoreCannotDecideOnThem(t *testing.T) {
	workflow := func(definition string) v1alpha1.SidestepChannelSpec {
		return v1alpha1.SidestepChannelSpec{Workflow: &v1alpha1.WorkflowOfChannel{Definition: definition}}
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
			w.settings = &Settings{NamesFlaw: flaw}
			w.runsOnce()
			if is := w.c.Conditions().GetCondition(v1alpha1.ConditionRunsOnce); (is != nil) != (tt.says && flaw != "") || is != nil && is.Message != flaw {
				t.Errorf("%s, with the flaw %q: the condition is %+v", name, flaw, is)
			}
		}
	}
}
