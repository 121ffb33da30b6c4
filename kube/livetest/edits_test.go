package livetest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// visits records the steps that each event visited, in order.
type visits struct {
	mu sync.Mutex
	of map[string]string
}

// step starts a server that records each visit and echoes the event.
func (v *visits) step(t *testing.T, name string) (url string) {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		v.mu.Lock()
		v.of[r.Header.Get("Ce-Id")] += name
		v.mu.Unlock()
		for key, values := range r.Header {
			if strings.HasPrefix(key, "Ce-") || key == "Content-Type" {
				w.Header()[key] = values
			}
		}
		_, _ = io.Copy(w, r.Body)
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func (v *visits) want(id, way string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.of[id] != way {
		return fmt.Errorf("event %s came to %q, want %q", id, v.of[id], way)
	}
	return nil
}

// sequence simulates a Sequence and the objects that Knative's controllers create for it.
type sequence struct {
	w     *world
	steps []string // the steps' URLs
}

func (s *sequence) object(kind, name string, spec map[string]any) *unstructured.Unstructured {
	s.w.t.Helper()
	version := map[string]string{"Sequence": "flows.knative.dev/v1", "Subscription": "messaging.knative.dev/v1"}[kind]
	o := &unstructured.Unstructured{Object: map[string]any{"apiVersion": version, "kind": kind}}
	o.SetNamespace(s.w.namespace)
	o.SetName(name)
	await.For(s.w.t, "the "+kind, func() error {
		if err := s.w.client.Get(s.w.t.Context(), client.ObjectKeyFromObject(o), o); client.IgnoreNotFound(err) != nil {
			return err
		}
		o.Object["spec"] = spec
		if o.GetUID() == "" {
			return s.w.client.Create(s.w.t.Context(), o)
		}
		return s.w.client.Update(s.w.t.Context(), o)
	})
	return o
}

// edit changes the Sequence, as a user does.
func (s *sequence) edit(steps ...string) {
	s.w.t.Helper()
	s.steps = steps
	var all []any
	for _, url := range steps {
		all = append(all, map[string]any{"uri": url})
	}
	s.object("Sequence", "s", map[string]any{"steps": all})
}

// change updates Subscription i to match the Sequence, and copies it to its channel.
func (s *sequence) change(i int) {
	s.w.t.Helper()
	name := fmt.Sprint("s-kn-sequence-", i)
	o := s.object("Subscription", name, map[string]any{
		"channel":    map[string]any{"apiVersion": v1alpha1.GroupVersion.String(), "kind": v1alpha1.Kind, "name": name},
		"subscriber": map[string]any{"uri": s.steps[i]},
	})
	url, err := apis.ParseURL(s.steps[i])
	if err != nil {
		s.w.t.Fatal(err)
	}
	sub := eventingduckv1.SubscriberSpec{UID: o.GetUID(), Generation: o.GetGeneration(), Name: &name, SubscriberURI: url}
	if i+1 < len(s.steps) {
		sub.ReplyURI = apis.HTTP(fmt.Sprintf("s-kn-sequence-%d-kn-channel.%s.svc.cluster.local", i+1, s.w.namespace))
	}
	s.w.subscribe(name, sub)
	await.For(s.w.t, "the subscription to be known", func() error {
		for _, is := range s.w.get(name).Status.Subscribers {
			if is.UID == sub.UID && is.ObservedGeneration == sub.Generation && is.Ready == corev1.ConditionTrue {
				return nil
			}
		}
		return fmt.Errorf("status %+v", s.w.get(name).Status)
	})
}

func TestNothingOfASequenceIsDeliveredWhileItIsBeingChanged(t *testing.T) {
	w := begin(t)
	d := w.dispatcher("d-1", "127.0.0.1")
	for _, file := range []string{"sequence.yaml", "subscription.yaml"} {
		apply(t, t.Context(), w.client, filepath.Join(knative(t), "config/core/resources", file))
	}
	v := &visits{of: make(map[string]string)}
	a, b, x := v.step(t, "a"), v.step(t, "b"), v.step(t, "x")
	for _, name := range []string{"s-kn-sequence-0", "s-kn-sequence-1", "other"} {
		w.make(name, v1alpha1.SidestepChannelSpec{})
	}
	l := newLedger(t)
	w.subscribe("other", subscriber(t, "other", l.url))
	s := &sequence{w: w}
	s.edit(a, b)
	s.change(0)
	s.change(1)
	post := func(channel, id string) {
		t.Helper()
		await.For(t, "the channel to take events", func() error {
			if got, err := d.send(channel, id, []byte("x")); err != nil || got != http.StatusAccepted {
				return fmt.Errorf("status %d, %w", got, err)
			}
			return nil
		})
	}
	post("s-kn-sequence-0", "1")
	await.For(t, "the event at both steps", func() error { return v.want("1", "ab") })

	// Insert the step x, and post an event while only the first Subscription is updated. Knative updates them one at a time.
	s.edit(x, a, b)
	w.make("s-kn-sequence-2", v1alpha1.SidestepChannelSpec{})
	s.change(0)
	post("s-kn-sequence-0", "2")
	post("other", "3")
	await.For(t, "an event that came later", func() error { return l.has("3") })
	s.change(1)
	s.change(2)
	await.For(t, "the event at all steps", func() error { return v.want("2", "xab") })
}
