package direct

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sidestep-dev/sidestep/kube/internal/standin"
	"github.com/sidestep-dev/sidestep/kube/pods"
)

func TestStandIns_AreUsedOnlyForTheCodeThatHasTheTraffic(t *testing.T) {
	t.Parallel()
	const good = "greet/greet-00002/u1/9101"
	for _, tt := range []struct{ claim, with, want string }{
		{good, "", ""},
		{"greet/greet-00001/u1/9101", "", "another revision"},
		{"greet/greet-00002/u0/9101", "", "not the Knative Service"},
		{"greet", "", "want up to 64"},
		{good, "split", "another revision"},
		{good, "stranger", "not the Knative Service"},
		{good, "rival", "also stands in"},
		{good, "opt-out", "colocate is false"},
		{good, "mesh", "mesh"},
		{good, "guard", "authorizes"},
		{good, "direct", "authorizes"},
		{good, "direct, unsure", ""},
	} {
		all := newObjects(func() {})
		add := func(namespace, name, annotation, value string) {
			in, _ := recorded(t)
			if tt.with != "split" {
				at(t, in.Object, int64(0), "spec", "rules", 0, "http", "paths", 1, "splits", 0, "percent")
			}
			in.SetNamespace(namespace)
			in.SetName(name)
			in.SetAnnotations(map[string]string{annotation: value})
			in.SetOwnerReferences([]metav1.OwnerReference{{UID: "u1", Controller: new(true)}})
			all.setIngress(namespace+"/"+name, kept(t, keepIngress, in))
		}
		add("default", "greet", pods.ColocateAnnotation, fmt.Sprint(tt.with != "opt-out"))
		add(map[bool]string{false: "default", true: "other"}[tt.with == "stranger"], "one", standin.Annotation, tt.claim)
		if tt.with == "rival" {
			add("default", "two", standin.Annotation, tt.claim)
		}
		r := New("", slog.New(slog.DiscardHandler))
		r.TellStandIns(func(string) bool { return tt.with == "mesh" }, func(_, _ *StandIns) {})
		g := func(string) error {
			return map[string]error{"guard": errAuthorizes, "direct": errAuthorizes, "direct, unsure": errNoKourier}[tt.with]
		}
		if r.Respect(g); strings.HasPrefix(tt.with, "direct") {
			r.RespectForStandIns(g)
		}
		hosts := r.withStandIns(all, r.guards.Load().standIns, map[string]bool{greetHost: true})
		got, used := r.StandIns(), tt.want == ""
		if (len(got.Map.Pods) > 0) != used || hosts["one.default.svc.cluster.local"] != used || !strings.Contains(fmt.Sprint(got.Unused), tt.want) ||
			(r.scales(all)[greetHost].StandIn != "") != used || got.Map.Validate() != nil || tt.with == "stranger" && got.Steps[greetHost] != (KnativeStep{}) {
			t.Errorf("%v: got %+v", tt, got)
		}
	}
}
