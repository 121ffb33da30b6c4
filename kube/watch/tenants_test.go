package watch

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	source "k8s.io/client-go/tools/cache/testing"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	duckv1 "knative.dev/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

type nobody struct{}

func (nobody) Send(context.Context, *egress.Request, egress.Format, time.Duration) egress.Result {
	return egress.Result{Status: 202}
}

// engine returns a real Dispatcher, which rejects inconsistent tables.
func engine(t *testing.T) *channel.Dispatcher {
	t.Helper()
	d, err := channel.New(channel.Config{
		Backend: membackend.NewStore(membackend.Options{}).Connect(), Sender: nobody{}, Key: make([]byte, 32),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Close(context.Background()) })
	return d
}

// inNamespace returns a channel with the given namespace and creation time.
func inNamespace(namespace, name string, at int64, subs ...eventingduckv1.SubscriberSpec) *v1alpha1.SidestepChannel {
	c := made(name, subs...)
	c.Namespace, c.UID, c.CreationTimestamp = namespace, types.UID(namespace+"-"+name), metav1.Unix(at, 0)
	return c
}

func TestAWrongChannelCostsItselfAlone(t *testing.T) {
	sub := func(uid string) eventingduckv1.SubscriberSpec {
		return eventingduckv1.SubscriberSpec{UID: types.UID(uid), SubscriberURI: parsed(t, "http://x")}
	}
	long := strings.Repeat("x", 60)
	hashed := strings.TrimSuffix(strings.Split(hostOf("a", long), ".")[0], "-kn-channel")
	broker := inNamespace("a", "broker", 5, sub(""))
	broker.Spec.Broker = &v1alpha1.BrokerOfChannel{Name: "b"}
	twice := inNamespace("a", "twice", 5, sub("u"))
	twice.Status.Positions = append(twice.Status.Positions, twice.Status.Positions...)
	for _, tt := range []struct {
		name     string
		channels []*v1alpha1.SidestepChannel
		problem  string
		served   []string // subscriptions that events are delivered to
	}{
		{"a Sequence whose channels have the same subscriber", []*v1alpha1.SidestepChannel{
			inNamespace("a", "s-1", 5, sub("same")), inNamespace("a", "s-0", 5, sub("same")),
		}, "uid: an older subscription has the same", []string{"theirs", "same"}},
		{"a later channel with the UID of another's subscription", []*v1alpha1.SidestepChannel{
			inNamespace("a", "copy", 5, sub("theirs")),
		}, "uid: an older subscription has the same", []string{"theirs"}},
		{"one subscription twice", []*v1alpha1.SidestepChannel{twice}, "uid: an older subscription has the same", []string{"theirs", "u"}},
		{"a Broker without a UID", []*v1alpha1.SidestepChannel{broker}, "uid: is empty", []string{"theirs"}},
		{"a name that another's host name is made of", []*v1alpha1.SidestepChannel{
			inNamespace("a", hashed, 6, sub("u")), inNamespace("a", long, 5, sub("v")),
		}, "is that of channel " + long, []string{"theirs", "u", "v"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			d := engine(t)
			all := append(slices.Clone(tt.channels), inNamespace("b", "orders", 1, sub("theirs")))
			for range 2 { // the order of the channels must not matter
				table, _, problems := Table(all, Options{})
				if len(problems) != 1 || !strings.Contains(problems[0].Err.Error(), tt.problem) {
					t.Errorf("problems are %v, want %q", problems, tt.problem)
				}
				if _, err := d.Apply(table); err != nil {
					t.Fatal("the whole table is refused:", err)
				}
				v := d.Hold()
				if c := v.ByHost(hostOf("b", "orders")); c == nil || len(c.Subscriptions) != 1 {
					t.Errorf("the channel of the other namespace is %+v", c)
				}
				v.Release()
				for _, uid := range tt.served {
					if _, ok := d.State(uid); !ok {
						t.Errorf("subscription %s gets no events", uid)
					}
				}
				slices.Reverse(all)
			}
		})
	}
}

func hostOf(namespace, name string) string {
	table, _, _ := Table([]*v1alpha1.SidestepChannel{inNamespace(namespace, name, 0)}, Options{})
	return table.Channels[0].Hosts[0]
}

// refusing is an Applier that rejects every table while its error is set.
type refusing struct {
	applier
	mu    sync.Mutex
	err   error
	asked chan struct{}
}

func (r *refusing) Apply(t *channel.Table) (uint64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer func() { r.asked <- struct{}{} }()
	if r.err != nil {
		return 0, r.err
	}
	return r.applier.Apply(t)
}

func TestNobodyIsReadyWithoutATable(t *testing.T) {
	o := &objects{kinds: map[string]*source.FakeControllerSource{}}
	a := &refusing{err: errors.New("it contradicts itself"), asked: make(chan struct{}, 100)}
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
	<-a.asked
	w.Mark()
	<-a.asked // wait until the first table has been handled
	if w.Synced() {
		t.Error("it is ready, and knows no channel")
	}
	a.mu.Lock()
	a.err = nil
	a.mu.Unlock()
	w.Mark()
	await.For(t, "it to be ready, as it has a table", w.Synced)
}

func TestASubscriptionSpeaksForItsOwnAccountAlone(t *testing.T) {
	for _, tt := range []struct {
		name, account string
		anonymous     bool
		want          string
	}{
		{"its own", *accountOf("s"), false, "n/" + *accountOf("s")},
		{"its own, and OIDC is off", *accountOf("s"), true, ""},
		{"another one of the namespace", "deployer", false, ""},
		{"that of another Subscription", *accountOf("other"), false, ""},
	} {
		c := made("a", eventingduckv1.SubscriberSpec{
			UID: "1", Name: ptr("s"), SubscriberURI: parsed(t, "http://collect.example/"), SubscriberAudience: ptr("https://kubernetes.default.svc"),
			Auth: &duckv1.AuthStatus{ServiceAccountName: &tt.account},
		})
		table, _, problems := Table([]*v1alpha1.SidestepChannel{c}, Options{Anonymous: tt.anonymous})
		if s := table.Channels[0].Subscriptions[0].Subscriber; s.Identity != tt.want || (s.Audience != "") != (tt.want != "") {
			t.Errorf("%s: the step gets a token of %q for %q, want one of %q", tt.name, s.Identity, s.Audience, tt.want)
		}
		if said := len(problems) == 1; said != (tt.want == "" && !tt.anonymous) {
			t.Errorf("%s: problems are %v", tt.name, problems)
		}
	}
}

// A Trigger's channel receives only events that pass its filter. Its path on the dispatchers accepts nothing from outside.
func TestNoAddressLeadsPastABroker(t *testing.T) {
	trigger := inNamespace("b", "t", 1, eventingduckv1.SubscriberSpec{UID: "t", SubscriberURI: parsed(t, "http://x")})
	trigger.Spec.Trigger = &v1alpha1.TriggerOfChannel{Broker: "b/broker", Subscriber: trigger.Spec.Subscribers[0]}
	for _, address := range []string{
		"http://dispatcher.example/b/t", "https://dispatcher.example/b/t", "http://t-kn-channel.b.svc.cluster.local",
	} {
		u := parsed(t, address)
		c := inNamespace("a", "c", 1,
			eventingduckv1.SubscriberSpec{UID: "1", SubscriberURI: u},
			eventingduckv1.SubscriberSpec{UID: "2", ReplyURI: u},
			eventingduckv1.SubscriberSpec{UID: "3", SubscriberURI: parsed(t, "http://x"), Delivery: &eventingduckv1.DeliverySpec{DeadLetterSink: &duckv1.Destination{URI: u}}})
		table, _, problems := Table([]*v1alpha1.SidestepChannel{c, trigger}, Options{Dispatcher: "dispatcher.example"})
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		subs := table.Channels[0].Subscriptions
		if s := subs[0]; s.Reply != nil || s.Subscriber == nil || s.Subscriber.URL != address {
			t.Errorf("the subscriber %s is reached past the door: %+v", address, s.Reply)
		}
		for _, d := range []*channel.Destination{subs[1].Reply, subs[2].DeadLetter} {
			if d.Channel != "" || d.Target.URL != address {
				t.Errorf("%s is reached past the door: %+v", address, d)
			}
		}
		// The dispatcher also refuses outside events for the channel.
		d := engine(t)
		if _, err := d.Apply(table); err != nil {
			t.Fatal(err)
		}
		v := d.Hold()
		if v.ByName("b", "t") != nil || v.ByHost("t-kn-channel.b.svc.cluster.local") != nil {
			t.Error("the Trigger's channel takes events from outside")
		}
		v.Release()
	}
}
