package livetest

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/pkg/apis"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// joined returns a check that the ledger has the given number of distinct events, each containing all the texts.
func (l *ledger) joined(events int, texts ...string) func() error {
	return func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, data := range l.data {
			for _, text := range texts {
				if !strings.Contains(string(data), text) {
					return fmt.Errorf("%s lacks %s", data, text)
				}
			}
		}
		if len(l.data) != events {
			return fmt.Errorf("%d events, want %d", len(l.data), events)
		}
		return nil
	}
}

func TestTheBranchesOfAParallelAreJoinedByTwoDispatchers(t *testing.T) {
	w := begin(t)
	ds := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}
	apply(t, t.Context(), w.client, filepath.Join(knative(t), "config/core/resources/parallel.yaml"))
	v, reply, silent := &visits{of: make(map[string]string)}, newLedger(t), newLedger(t)
	steps := []string{v.step(t, "a"), silent.url}
	parallel := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "flows.knative.dev/v1", "kind": "Parallel", "metadata": map[string]any{"namespace": w.namespace, "name": "p"},
		"spec": map[string]any{"branches": []any{
			map[string]any{"subscriber": map[string]any{"uri": steps[0]}},
			map[string]any{"subscriber": map[string]any{"uri": steps[1]}, "reply": map[string]any{"uri": reply.url}},
		}},
	}}
	await.For(t, "the Parallel", func() error { return w.client.Create(t.Context(), parallel) })

	// Create the channels that Knative would create for the Parallel.
	spec := v1alpha1.SidestepChannelSpec{Join: &v1alpha1.Join{Within: "1h"}}
	w.make("p-kn-parallel", spec)
	var filters []eventingduckv1.SubscriberSpec
	for i, url := range steps {
		name, filterName := fmt.Sprint("p-kn-parallel-", i), fmt.Sprint("p-kn-parallel-filter-", i)
		w.make(name, spec)
		branch := subscriber(t, name, url)
		branch.Name, branch.ReplyURI = &name, subscriber(t, "", reply.url).SubscriberURI
		w.subscribe(name, branch)
		await.For(t, "a branch", w.subscribed(name, name, corev1.ConditionTrue, ""))
		filter := subscriber(t, filterName, apis.HTTP(name+"-kn-channel."+w.namespace+".svc.cluster.local").String())
		filter.Name = &filterName
		filters = append(filters, filter)
	}
	w.subscribe("p-kn-parallel", filters...)
	for _, f := range filters {
		await.For(t, "a filter", w.subscribed("p-kn-parallel", string(f.UID), corev1.ConditionTrue, ""))
	}
	await.For(t, "the branch's own reply to be reported", w.condition("p-kn-parallel", v1alpha1.ConditionJoinFollowed, corev1.ConditionFalse, ""))

	const events = 40
	for i := range events {
		if i == events/2 {
			await.For(t, "the first half", reply.joined(i))
			ds[0].kill()
			w.gone("d-1")
			ds[0] = ds[1]
		}
		if status := ds[i%2].post("p-kn-parallel", fmt.Sprint(i)); status != http.StatusAccepted {
			t.Fatalf("answered %d", status)
		}
	}
	await.For(t, "all joined events", reply.joined(events, `"outcome":"arrived"`, `"outcome":"empty"`))

	spec.Ordering = v1alpha1.PerKey
	ordered := &v1alpha1.SidestepChannel{Spec: spec}
	ordered.Namespace, ordered.Name = w.namespace, "ordered"
	if err := w.client.Create(t.Context(), ordered); err == nil || !strings.Contains(err.Error(), "in no order") {
		t.Errorf("a join with PerKey: %v", err)
	}
}

func TestATriggerJoinsEventsOnceItsAnnotationsAreRight(t *testing.T) {
	w := begin(t)
	ds := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}
	l := newLedger(t)
	w.broker("b")
	trigger := w.trigger("ship", "b", "", l.url) // matches any event type
	w.annotate(trigger, join.TypesAnnotation, "paid, packed")
	await.For(t, "the mistake to be a condition", func() error {
		if err := w.client.Get(t.Context(), client.ObjectKeyFromObject(trigger), trigger); err != nil {
			return err
		}
		if c := trigger.Status.GetCondition(eventingv1.TriggerConditionSubscribed); !c.IsFalse() || !strings.Contains(c.Message, join.ByAnnotation+": is required") {
			return fmt.Errorf("status %+v", trigger.Status)
		}
		return nil
	})
	w.annotate(trigger, join.ByAnnotation, "order")
	w.annotate(trigger, join.WithinAnnotation, "1d")
	await.For(t, "the Trigger", w.triggerReady("ship"))
	const orders = 10
	for n, eventType := range []string{"paid", "other", "packed"} {
		for order := range orders {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+ds[(n/2+order)%2].address+"/"+w.namespace+"/b-kn-broker", nil)
			if err != nil {
				t.Fatal(err)
			}
			req.Header = http.Header{
				"Ce-Specversion": {"1.0"}, "Ce-Id": {fmt.Sprint(eventType, order)}, "Ce-Source": {"s"}, "Ce-Type": {eventType}, "Ce-Order": {fmt.Sprint(order)},
			}
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			if resp.Body.Close(); resp.StatusCode != http.StatusAccepted {
				t.Fatalf("answered %d", resp.StatusCode)
			}
		}
	}
	await.For(t, "all orders", l.joined(orders, `"type":"paid"`, `"type":"packed"`))
}
