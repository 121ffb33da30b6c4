package reconcile

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// slowLister counts the lists of channels that are being made at the same time.
type slowLister struct {
	client.Client
	listing    atomic.Int32
	overlapped atomic.Bool
}

func (l *slowLister) List(ctx context.Context, list client.ObjectList, options ...client.ListOption) error {
	if l.listing.Add(1) > 1 {
		l.overlapped.Store(true)
	}
	defer l.listing.Add(-1)
	time.Sleep(5 * time.Millisecond)
	return l.Client.List(ctx, list, options...)
}

func sequenceChannel(name string) *v1alpha1.SidestepChannel {
	return &v1alpha1.SidestepChannel{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}}
}

// When a namespace is deleted, all workers drain a channel at once. With a list and a routing table for each, a thousand channels
// exceed the controller's memory limit, again after every restart.
func TestWorkersThatDrainChannelsDoNotEachListAllChannels(t *testing.T) {
	r := remove(t, sequenceChannel("orders-kn-sequence-1"), sequenceChannel("orders-kn-sequence-0"))
	lister := &slowLister{Client: r.Client}
	r.Client = lister
	var draining sync.WaitGroup
	for range workers {
		draining.Go(func() {
			w := &work{Reconciler: r.Reconciler, c: r.c}
			if _, err := w.fed(t.Context()); err != nil {
				t.Error(err)
			}
			if f, err := w.flow(t.Context()); err != nil || f.entrance == nil {
				t.Errorf("the flow has the entrance %v, and the error %v", f.entrance, err)
			}
		})
	}
	draining.Wait()
	if lister.overlapped.Load() {
		t.Error("several workers listed all channels at the same time")
	}
}

func TestAWorkerSeesChannelsThatWereMadeSinceTheLastList(t *testing.T) {
	elsewhere := sequenceChannel("orders-kn-sequence-0")
	elsewhere.Namespace = "other"
	r := remove(t, sequenceChannel("orders-kn-sequence-1"), elsewhere)
	w := &work{Reconciler: r.Reconciler, c: r.c}
	if f, err := w.flow(t.Context()); err != nil || f.entrance != nil {
		t.Fatalf("the flow has the entrance %v, and the error %v: want neither", f.entrance, err)
	}
	if err := r.Client.Create(t.Context(), sequenceChannel("orders-kn-sequence-0")); err != nil {
		t.Fatal(err)
	}
	if f, err := w.flow(t.Context()); err != nil || f.entrance == nil {
		t.Fatalf("the flow has the entrance %v, and the error %v: want the new channel", f.entrance, err)
	}
}
