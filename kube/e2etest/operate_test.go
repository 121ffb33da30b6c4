package e2etest

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// work is a step's call count and peak concurrency.
type work struct{ Calls, Most int }

func (s *scene) work(step string) (w work) {
	s.t.Helper()
	await.For(s.t, "the work of "+step, func() error { return s.ask("GET", step, "work", &w) })
	return w
}

// Events for a paused step wait, even if pods are killed. The previous step keeps running.
func TestAPausedStepHoldsWhatComes(t *testing.T) {
	f := newFlow(t, "Always", "a", "b")
	o := f.operator()
	f.post(rate...)
	f.flowing()
	o.must("pause flow b")
	time.Sleep(time.Second) // let in-flight calls finish
	a, b := f.work("a"), f.work("b")
	for _, p := range f.pods(system, dispatchers) {
		f.kill(&p)
	}
	await.For(f.t, "the step before it to go on", func() error {
		if n := f.work("a").Calls; n < a.Calls+200 {
			return fmt.Errorf("it was called %d times since", n-a.Calls)
		}
		return nil
	})
	if n := f.work("b").Calls; n != b.Calls {
		t.Errorf("the paused step was called %d times", n-b.Calls)
	}
	if s, err := o.step("flow b"); err != nil || !s.Paused || s.Lag < 200 {
		t.Errorf("it is told as %+v, %v", s, err)
	}
	o.must("resume flow b")
	f.flowing()
	f.stop()
}

// annotate sets an annotation on a Service. An empty value deletes it.
func (s *scene) annotate(service, key, value string) {
	s.t.Helper()
	var says any
	if value != "" {
		says = value
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]any{key: says}}})
	if err != nil {
		s.t.Fatal(err)
	}
	if err := s.api.Patch(s.ctx, object("v1", "Service", s.ns, service), client.RawPatch(types.MergePatchType, patch)); err != nil {
		s.t.Fatal(err)
	}
}

// propagationTime is how long dispatchers may take to see a new limit and elect one of them to enforce it.
const propagationTime = 15 * time.Second

// Two dispatchers and the sidecar of a pod call the step b. Its limits hold for all of them together.
func TestLimitsOfAStepHoldForAllWhoCallIt(t *testing.T) {
	s := newScene(t)
	s.part("end", "collect")
	s.together(1)
	f := s.flow("Colocated", "a", "b")
	if n := len(f.pods(system, dispatchers)); n < 2 {
		t.Fatalf("%d dispatchers run, want 2", n)
	}
	f.post(rate...)
	await.For(f.t, "hops within the pod", func() error {
		if f.hops("flow-kn-sequence-1", "colocated") == 0 {
			return errors.New("there were none")
		}
		return nil
	})
	const inFlight, perSecond = "sidestep.dev/max-in-flight", "sidestep.dev/rate"

	f.annotate("b", inFlight, "1")
	time.Sleep(propagationTime)
	f.work("b")
	f.flowing()
	time.Sleep(5 * time.Second)
	if w := f.work("b"); w.Most != 1 {
		t.Errorf("%d events were at the step at a time, want 1", w.Most)
	}

	f.annotate("b", inFlight, "")
	for _, want := range []int{10, 50} {
		f.annotate("b", perSecond, fmt.Sprint(want))
		time.Sleep(propagationTime)
		const span = 10 * time.Second
		began, before := time.Now(), f.work("b").Calls
		time.Sleep(span)
		got := float64(f.work("b").Calls-before) / time.Since(began).Seconds()
		t.Logf("at %d/s the step gets %.1f a second", want, got)
		if got > 1.1*float64(want) || got < 0.8*float64(want) {
			t.Errorf("the step gets %.1f events a second, want %d", got, want)
		}
	}
	f.annotate("b", perSecond, "")
	f.stop()
}

// A dispatcher is killed while dead letters are being redriven. All of them must still arrive.
func TestDeadLettersAreSentAgainWhateverDies(t *testing.T) {
	s := newScene(t)
	s.part("end", "collect")
	s.part("a", "refuse")
	s.apply(`
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: flow}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  reply: {ref: {apiVersion: v1, kind: Service, name: end}}
  steps: [{ref: {apiVersion: v1, kind: Service, name: a}, delivery: {retry: 0}}]
`)
	f, o := s.made(), s.operator()
	const events = 3000
	f.post("--every", "2ms", "--events", fmt.Sprint(events))
	await.For(f.t, "all to be dead letters", func() error {
		sent := f.posted()
		answered := len(sent.Accepted)
		for _, refused := range sent.Refused {
			answered += refused
		}
		step, err := o.step("flow a")
		if err == nil && (answered < events || step.DeadLetters < int64(len(sent.Accepted))) {
			err = fmt.Errorf("%d of %d were answered, and %d of %d accepted ones are dead letters", answered, events, step.DeadLetters, len(sent.Accepted))
		}
		return err
	})
	await.For(f.t, "an event that tells of them", func() error { return s.hasEvent("DeadLettersKept") })

	s.part("a", "answer", "--name", "a")
	s.rolledOut("a")
	over := make(chan error, 1)
	go func() {
		_, err := o.types("dead redrive flow --rate 300")
		over <- err
	}()
	f.flowing()
	pods := f.pods(system, dispatchers)
	f.kill(&pods[0])
	if err := <-over; err != nil {
		t.Log(err) // not a failure: the command may have been talking to the killed dispatcher
	}
	await.For(f.t, "all to be sent again", func() error {
		step, err := o.step("flow a")
		if err != nil || step.DeadLetters == 0 {
			return err
		}
		_, err = o.types("dead redrive flow --rate unlimited")
		return errors.Join(fmt.Errorf("%d were left", step.DeadLetters), err)
	})
	f.stop()
}

// hasEvent returns an error unless the namespace has a Kubernetes event with the given reason.
func (s *scene) hasEvent(reason string) error {
	l, err := s.kube.CoreV1().Events(s.ns).List(s.ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	seen := make(map[string]int)
	for i := range l.Items {
		if l.Items[i].Reason == reason {
			s.t.Logf("%s: %s", reason, l.Items[i].Message)
			return nil
		}
		seen[l.Items[i].Reason]++
	}
	return fmt.Errorf("none has the reason %s, but %v", reason, seen)
}

// A channel's spec controls whether dead letters are kept, and the setting can be edited.
func TestAChannelSaysHowLongDeadLettersAreKept(t *testing.T) {
	s := newScene(t)
	s.part("a", "refuse")
	s.apply(`
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: flow}
spec:
  channelTemplate:
    apiVersion: messaging.sidestep.dev/v1alpha1
    kind: SidestepChannel
    spec: {keepDeadLetters: 0s}
  steps: [{ref: {apiVersion: v1, kind: Service, name: a}, delivery: {retry: 0}}]
`)
	f, o := s.made(), s.operator()
	f.post("--events", "20")
	await.For(f.t, "an event that tells that some were dropped", func() error { return s.hasEvent("EventsDropped") })
	if step, err := o.step("flow a"); err != nil || step.DeadLetters != 0 {
		t.Errorf("the step is told as %+v, %v; want no dead letter", step, err)
	}
	s.kubectl("-n", s.ns, "patch", "sidestepchannel", "flow-kn-sequence-0", "--type=merge", "-p", `{"spec": {"keepDeadLetters": "72h"}}`)
	f.delete("apps/v1", "Deployment", "client")
	f.post(rate...)
	await.For(f.t, "dead letters", func() error {
		step, err := o.step("flow a")
		if err == nil && step.DeadLetters == 0 {
			err = errors.New("there are none")
		}
		return err
	})
}
