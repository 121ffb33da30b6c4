package reconcile

import (
	"fmt"
	"strings"
	"testing"

	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Each letter is a step, and a capital letter is paused. A dash is a position that the Sequence lacks.
func TestPauses_FollowTheirStepsBeforeAnEditTakesEffect(t *testing.T) {
	for _, edit := range [][2]string{{"aBc-", "xaBc"}, {"abC", "aC-"}, {"aBc", "ac-"}, {"Abc", "cbA"}, {"AB-", "XAB"}, {"aBc-", "aXYc"}} {
		r := remove(t, named("other"))
		must := func(err error) {
			if t.Helper(); err != nil {
				t.Fatal(err)
			}
		}
		name := func(n int) string { return fmt.Sprint("s-kn-sequence-", n) }
		get := func(n int) *v1alpha1.SidestepChannel {
			c := named(name(n))
			must(r.Client.Get(t.Context(), client.ObjectKeyFromObject(c), c))
			return c
		}
		subscribers := func(version, n int) []eventingduckv1.SubscriberSpec {
			s, steps := sub(name(n), int64(version)), strings.ToLower(edit[version])+"-"
			if s.Name, s.SubscriberURI = new(name(n)), apis.HTTP(steps[n:n+1]); steps[n+1] != '-' {
				s.ReplyURI = apis.HTTP(sequence.Host("n", name(n+1), ""))
			}
			return []eventingduckv1.SubscriberSpec{s}
		}
		isPaused := func(version, n int) bool { return edit[version][n] >= 'A' && edit[version][n] <= 'Z' }
		for n := range edit[0] {
			c := named(name(n))
			if c.Spec.Subscribers = subscribers(0, n); isPaused(0, n) {
				c.Annotations = map[string]string{adminapi.PausedAnnotation: "true"}
			}
			must(r.Client.Create(t.Context(), c))
			c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, c.Spec.Subscribers[0], -1)}
			must(r.Client.Status().Update(t.Context(), c))
		}
		for version := range edit {
			for n := range edit[version] {
				c := get(n)
				c.Spec.Subscribers = subscribers(version, n)
				must(r.Client.Update(t.Context(), c))
				must((&work{Reconciler: r.Reconciler, c: c}).recordPauses(t.Context()))
			}
		}
		for range 2 { // the pauses move only once
			c := get(0)
			next, _ := positions(c, r.now)
			(&work{Reconciler: r.Reconciler, c: c}).holdEdit(t.Context(), next)
			for n := range edit[1] {
				if is := adminapi.IsPaused(get(n).Annotations[adminapi.PausedAnnotation], name(n)); is != isPaused(1, n) {
					t.Errorf("%v: position %d is paused: %v", edit, n, is)
				}
			}
		}
	}
}
