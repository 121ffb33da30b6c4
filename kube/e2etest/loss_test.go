package e2etest

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// These are the label selectors for Sidestep's pods.
const (
	dispatchers = "app.kubernetes.io/name=sidestep,app.kubernetes.io/component=dispatcher"
	controllers = "app.kubernetes.io/name=sidestep,app.kubernetes.io/component=controller"
	stores      = "app.kubernetes.io/name=sidestep,app.kubernetes.io/component=store"
)

// rate makes a client post 100 events per second.
var rate = []string{"--every", "10ms"}

func TestNothingAcceptedIsLostWhenPodsAreKilled(t *testing.T) {
	for _, mode := range []string{"Never", "Always"} {
		t.Run(mode, func(t *testing.T) {
			f := newFlow(t, mode, "a", "b", "c")
			f.post(rate...)
			f.flowing()
			victims := []struct{ ns, label string }{
				{system, dispatchers},
				{system, stores},
				{system, controllers},
				{f.ns, "app=a"},
				{f.ns, "app=b"},
				{f.ns, "app=c"},
			}
			// Kill each victim twice, in random order.
			order := append(rand.Perm(len(victims)), rand.Perm(len(victims))...)
			for _, i := range order {
				pods := f.pods(victims[i].ns, victims[i].label)
				if len(pods) == 0 {
					t.Logf("no pod runs of %s", victims[i].label)
					continue
				}
				p := pods[rand.IntN(len(pods))]
				t.Logf("kill %s", p.Name)
				f.kill(&p)
				f.flowing()
			}
			for id, a := range f.stop().Came {
				if a.Way != "abc" {
					t.Errorf("event %s went the way %q, want abc", id, a.Way)
				}
			}
		})
	}
}

// Evicting pods simulates draining a node.
func TestNothingAcceptedIsLostWhenPodsAreEvicted(t *testing.T) {
	f := newFlow(t, "Always", "a", "b")
	f.post(rate...)
	f.flowing()
	for _, label := range []string{dispatchers, controllers} {
		for _, p := range f.pods(system, label) {
			f.evict(&p)
			f.flowing()
		}
	}
	f.stop()
}

// evict evicts a pod when its budget allows, and waits until it is gone.
func (s *scene) evict(p *corev1.Pod) {
	s.t.Helper()
	await.For(s.t, p.Name+" to be evicted", func() error {
		err := s.kube.PolicyV1().Evictions(p.Namespace).Evict(s.ctx, &policyv1.Eviction{
			ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name},
		})
		if apierrors.IsNotFound(err) {
			return nil
		}
		return err
	})
	await.For(s.t, p.Name+" to be gone", func() error {
		got, err := s.kube.CoreV1().Pods(p.Namespace).Get(s.ctx, p.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && got.UID != p.UID {
			return nil
		}
		if err == nil {
			err = errors.New("it ends still")
		}
		return err
	})
}

func TestNothingAcceptedIsLostInARollingRestart(t *testing.T) {
	f := newFlow(t, "Always", "a", "b")
	f.post(rate...)
	f.flowing()
	d := f.kube.AppsV1().Deployments(system)
	patch := []byte(`{"spec":{"template":{"metadata":{"annotations":{"restarted":"` + time.Now().Format(time.RFC3339Nano) + `"}}}}}`)
	if _, err := d.Patch(f.ctx, "sidestep-dispatcher", "application/strategic-merge-patch+json", patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	f.rolledOutIn(system, "sidestep-dispatcher")
	f.flowing()
	f.stop()
}

// Steps are added, changed and removed while events flow.
func TestNothingAcceptedIsLostWhenASequenceIsEdited(t *testing.T) {
	s := newScene(t)
	s.part("end", "collect")
	s.part("dead", "collect")
	for _, step := range []string{"a", "b", "c"} {
		s.part(step, "answer", "--name", step)
	}
	f := s.flowOf(withSink("Always", "ab"))
	f.post(rate...)
	f.flowing()
	for _, steps := range []string{"abc", "acb", "ac", "c", "b", "ab"} {
		f.setSteps("Always", steps)
		f.flowing()
	}
	f.stopWithSink()
}

// A recreated flow does not inherit the deleted flow's events. Each of the two flows delivers the events that it accepted.
func TestAFlowMayBeDeletedAndMadeAgain(t *testing.T) {
	f := newFlow(t, "Always", "a")
	for range 2 {
		f.post(rate...)
		f.flowing()
		f.stop()
		f.delete("apps/v1", "Deployment", "client")
		f.delete("flows.knative.dev/v1", "Sequence", "flow")
		f.gone(object("messaging.sidestep.dev/v1alpha1", "SidestepChannel", f.ns, "flow-kn-sequence-0"))
		f.apply(sequence("Always", "a"))
		f.ready("flows.knative.dev/v1", "Sequence", "flow")
	}
}
