package watch

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	toolscache "k8s.io/client-go/tools/cache"
	source "k8s.io/client-go/tools/cache/testing"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// objects is a fake cache whose informers the test feeds.
type objects struct {
	cache.Cache // supplies the methods that a Watcher never calls

	running sync.WaitGroup
	mu      sync.Mutex
	kinds   map[string]*source.FakeControllerSource
}

func (o *objects) of(kind any) *source.FakeControllerSource {
	o.mu.Lock()
	defer o.mu.Unlock()
	name := fmt.Sprintf("%T", kind)
	if o.kinds[name] == nil {
		o.kinds[name] = source.NewFakeControllerSource()
	}
	return o.kinds[name]
}

func (o *objects) GetInformer(ctx context.Context, of client.Object, _ ...cache.InformerGetOption) (cache.Informer, error) {
	i := toolscache.NewSharedIndexInformer(o.of(of), of.(runtime.Object), 0, toolscache.Indexers{})
	o.running.Go(func() { i.Run(ctx.Done()) })
	return i, nil
}

// appliedTables is an Applier that passes each table to the test.
type appliedTables struct {
	applier
	got chan *channel.Table
}

func (a *appliedTables) Apply(t *channel.Table) (uint64, error) {
	a.got <- t
	return 1, nil
}

func TestATableIsMadeAnewWhenAnEventPolicyChanges(t *testing.T) {
	first := made("first", eventingduckv1.SubscriberSpec{
		UID: "1", Name: ptr("first"), ReplyURI: parsed(t, "http://second-kn-channel.n.svc.cluster.local"),
		Auth: &duckv1.AuthStatus{ServiceAccountName: accountOf("first")},
	})
	second := made("second")
	policy := sequencePolicy(second, "first", *accountOf("first"))
	apply(second, policy)
	o := &objects{kinds: map[string]*source.FakeControllerSource{}}
	o.of(first).Add(first)
	o.of(second).Add(second)
	o.of(&corev1.ConfigMap{}).Add(&corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: "knative-eventing", Name: FeaturesName},
		Data:       map[string]string{"authentication-oidc": "enabled"},
	})
	a := &appliedTables{got: make(chan *channel.Table, 100)}
	w := &Watcher{Cache: o, Applier: a, Status: dispatcherstatus.NewHandler(a), Logger: slog.New(slog.DiscardHandler)}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := w.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	defer func() {
		stop()
		running.Wait()
		o.running.Wait()
		for _, kind := range o.kinds {
			kind.Broadcaster.Shutdown()
		}
	}()

	inProcess := func(want bool) {
		t.Helper()
		for end := time.After(20 * time.Second); ; {
			select {
			case table := <-a.got:
				at := slices.IndexFunc(table.Channels, func(c *channel.Channel) bool { return c.Name == "first" })
				if at >= 0 && (table.Channels[at].Subscriptions[0].Reply.Channel != "") == want {
					return
				}
			case <-end:
				t.Fatalf("there is no table in which the reply goes in process: %t", want)
			}
		}
	}
	inProcess(false)
	o.of(policy).Add(policy)
	inProcess(true)
	o.of(policy).Delete(policy)
	inProcess(false)
}
