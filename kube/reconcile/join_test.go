package reconcile

import (
	"strings"
	"testing"

	"k8s.io/client-go/tools/events"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestAJoinThatIsNotFollowedIsSaid(t *testing.T) {
	const step = "{subscriber: {uri: 'http://s'}}"
	for _, tt := range []struct{ channel, branches, want string }{
		{"p-kn-parallel", step + "," + step, ""},
		{"p-kn-parallel-0", "{reply: {uri: 'http://r'}}", ""},
		{"p-kn-sequence-0", step, "it is for the channelTemplate of a Parallel"},
		{"p-kn-parallel", step + ", {reply: {uri: 'http://r'}}", "leave out spec.branches[1].reply"},
		{"p-kn-parallel", "{subscriber: {ref: {kind: Broker}}}," + step, "put another branch first"},
		{"p-kn-parallel", strings.Repeat(step+",", 64) + step, "has 65 branches"},
	} {
		c := named(tt.channel)
		c.Spec.Join = &v1alpha1.Join{Within: "1h"}
		parallel := written(t, `{apiVersion: flows.knative.dev/v1, kind: Parallel, metadata: {name: p, namespace: "n"}, spec: {branches: [`+tt.branches+`]}}`)
		api, told := apiServer(t, c, parallel), events.NewFakeRecorder(10)
		w := &work{Reconciler: &Reconciler{Client: api, Direct: api, Events: told}, c: c}
		w.join(t.Context())
		w.join(t.Context()) // a second call must not emit another event
		got := c.Conditions().GetCondition(v1alpha1.ConditionJoinFollowed)
		if len(told.Events) != min(1, len(tt.want)) || (got == nil) != (tt.want == "") || got != nil && !strings.Contains(got.Message, tt.want) {
			t.Errorf("%s: condition %+v and %d events, want %q", tt.channel, got, len(told.Events), tt.want)
		}
	}
}
