package direct

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/sidestep-dev/sidestep/kube/internal/standin"
)

func TestStandIns_AreReportedIfTheyDoNotStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		all, r := newObjects(func() {}), New("", slog.New(slog.DiscardHandler))
		r.TellStandIns(func(string) bool { return false }, func(_, _ *StandIns) {})
		in, _ := recorded(t)
		all.setIngress("default/greet", kept(t, keepIngress, in))
		reported := func(want bool) {
			t.Helper()
			r.withStandIns(all, nil, map[string]bool{greetHost: true})
			got := r.StandIns()
			if why := got.Unused["default/one"]; strings.Contains(why, "has not started") != want || got.Steps[greetHost].Unused != why {
				t.Errorf("want reported=%v, got %+v", want, got)
			}
		}
		for _, revision := range []string{"one-00001", "one-00002"} { // the first has no KIngress, and the second finds the first's
			s := new(discoveryv1.EndpointSlice)
			s.Namespace, s.Labels = "default", map[string]string{serviceTypeLabel: privateType, revisionLabel: revision, standin.StepLabel + "greet": "one"}
			all.setSlice(revision, kept(t, keepSlice, s))
			reported(false)
			<-r.dirty
			reported(true)
			all.ingresses["default/one"] = &ingress{namespace: "default", name: "one", rules: []rule{{
				hosts: []string{"one.default.svc.cluster.local"}, routes: []route{{splits: []split{{service: "default/" + revision}}}},
			}}}
			time.Sleep(time.Hour)
			reported(false)
		}
	})
}
