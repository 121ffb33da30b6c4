package e2etest

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// triggerOf returns the YAML for a Trigger on the Broker "cascade".
func triggerOf(name, filters, subscriber string) string {
	return fmt.Sprintf(`
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: %s}
spec:
  broker: cascade
  filters: %s
  subscriber: {ref: {apiVersion: v1, kind: Service, name: %s}}
---`, name, filters, subscriber)
}

// newCascade chains three Triggers on a Sidestep Broker. The client sends the type "test", step a replies with the type "a", step
// b replies with the type "b", and the collector receives b's replies.
func newCascade(t *testing.T) *flow {
	t.Helper()
	s := newScene(t)
	s.part("end", "collect")
	s.part("a", "answer", "--name", "a", "--type", "a")
	s.part("b", "answer", "--name", "b", "--type", "b")
	// Create the Triggers before their Broker, which must work.
	s.apply(triggerOf("first", "[{exact: {type: test}}]", "a") + triggerOf("second", "[{exact: {type: a}}]", "b") +
		triggerOf("last", "[{cesql: \"type = 'b'\"}]", "end") + `
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata:
  name: cascade
  annotations: {eventing.knative.dev/broker.class: Sidestep}
spec:
  delivery: ` + patient + "\n")
	s.ready("eventing.knative.dev/v1", "Broker", "cascade")
	for _, trigger := range []string{"first", "second", "last"} {
		s.ready("eventing.knative.dev/v1", "Trigger", trigger)
	}
	u := object("eventing.knative.dev/v1", "Broker", s.ns, "cascade")
	if err := s.api.Get(s.ctx, client.ObjectKeyFromObject(u), u); err != nil {
		t.Fatal(err)
	}
	return &flow{scene: s, address: text(u, "status", "address", "url")}
}

// Every accepted event reaches the end, even while pods are killed and Triggers are edited.
func TestNothingAcceptedIsLostInACascadeOfTriggers(t *testing.T) {
	f := newCascade(t)
	f.post(rate...)
	f.flowing()
	for _, victim := range []struct{ ns, label string }{{system, dispatchers}, {f.ns, "app=b"}, {system, controllers}, {system, stores}} {
		pods := f.pods(victim.ns, victim.label)
		if len(pods) == 0 {
			t.Logf("no pod runs of %s", victim.label)
			continue
		}
		t.Logf("kill %s", pods[0].Name)
		f.kill(&pods[0])
		f.flowing()
	}
	f.apply(triggerOf("first", "[{prefix: {type: te}}]", "a"))
	f.ready("eventing.knative.dev/v1", "Trigger", "first")
	f.flowing()
	for id, a := range f.stop().Came {
		if a.Way != "ab" {
			t.Errorf("event %s went the way %q, want ab", id, a.Way)
		}
	}
}

// A Trigger can be paused like a step of a Sequence. Its events wait, while the Trigger before it keeps running.
func TestAPausedTriggerHoldsWhatComes(t *testing.T) {
	f := newCascade(t)
	o := f.operator()
	f.post(rate...)
	f.flowing()
	o.must("pause cascade b")
	time.Sleep(time.Second) // let in-flight calls finish
	a, b := f.work("a"), f.work("b")
	await.For(f.t, "the Trigger before it to go on", func() error {
		if n := f.work("a").Calls - a.Calls; n < 200 {
			return fmt.Errorf("its subscriber was called %d times since", n)
		}
		return nil
	})
	if n := f.work("b").Calls - b.Calls; n != 0 {
		t.Errorf("the paused one was called %d times", n)
	}
	o.must("resume cascade b")
	f.flowing()
	f.stop()
}

func TestKubectlShowsBrokersAndTriggers(t *testing.T) {
	f := newCascade(t)
	out, err := exec.CommandContext(f.ctx, "kubectl", "-n", f.ns, "get", "brokers,triggers").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, line := range strings.Split(string(out), "\n") {
		switch {
		case strings.HasPrefix(line, "broker."):
			if !strings.Contains(line, f.address) || !strings.Contains(line, "True") {
				t.Errorf("the Broker is shown as %q", line)
			}
		case strings.HasPrefix(line, "trigger."):
			if !strings.Contains(line, "http://") || !strings.Contains(line, "True") {
				t.Errorf("a Trigger is shown as %q", line)
			}
		}
	}
	f.post(rate...)
	f.flowing()
	f.stop()
}
