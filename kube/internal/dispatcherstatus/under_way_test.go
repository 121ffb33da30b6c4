package dispatcherstatus_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// slow simulates steps that take ten minutes.
type slow struct{}

func (slow) Send(context.Context, *egress.Request, egress.Format, time.Duration) egress.Result {
	time.Sleep(10 * time.Minute)
	return egress.Result{Status: 202}
}

type table struct{ *channel.Dispatcher }

func (table) Receiving(string) error { return nil }

// flow returns a channel ns/NAME whose step replies to ns/NAME-replies. Further arguments name the reply channel's subscriptions.
func flow(ns, name string, others ...string) []*channel.Channel {
	replies := &channel.Channel{Namespace: ns, Name: name + "-replies"}
	for _, uid := range others {
		replies.Subscriptions = append(replies.Subscriptions, &channel.Subscription{UID: uid})
	}
	return []*channel.Channel{{Namespace: ns, Name: name, Subscriptions: []*channel.Subscription{{
		UID: ns + name, Subscriber: &egress.Target{URL: "http://" + name}, Reply: &channel.Destination{Channel: ns + "/" + name + "-replies"},
	}}}, replies}
}

func TestALongCallHoldsUpNewSubscriptionsOnlyWhereItsAnswerGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := membackend.NewStore(membackend.Options{}).Connect()
		d, err := channel.New(channel.Config{Backend: store, Sender: slow{}, Key: make([]byte, 32)})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close(t.Context())
		h := dispatcherstatus.NewHandler(table{d})
		apply := func(all ...*channel.Channel) {
			entries := make(map[string]dispatcherstatus.Entry)
			for _, c := range all {
				e := dispatcherstatus.Entry{UID: "u", Subscriptions: map[string]int64{}}
				if _, err := store.EnsureLog(t.Context(), c.Log()); err != nil {
					t.Fatal(err)
				}
				for _, s := range c.Subscriptions {
					e.Subscriptions[s.UID] = 1
					if err := store.EnsureGroup(t.Context(), c.Log().Name, backend.Group{Name: s.UID}); err != nil {
						t.Fatal(err)
					}
				}
				entries[c.Log().Name] = e
			}
			epoch, err := d.Apply(&channel.Table{Channels: all})
			if err != nil {
				t.Fatal(err)
			}
			h.Applied(epoch, entries)
		}
		has := func(log, uid string) string {
			return h.Answer(&dispatcherstatus.Call{Channels: []string{log}}).Has(log, "u", uid, 1)
		}

		apply(flow("a", "long")...)
		v := d.Hold()
		err = d.Publish(t.Context(), v.ByName("a", "long"), &event.Event{SpecVersion: "1.0", ID: "1", Source: "s", Type: "t"})
		v.Release()
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // wait until the step has been called
		apply(append(flow("a", "long", "new"), flow("b", "other", "elsewhere")...)...)
		if why := has("b/other-replies", "elsewhere"); why != "" {
			t.Errorf("a subscription that the call has nothing to do with %s", why)
		}
		if why := has("a/long-replies", "new"); why == "" {
			t.Error("a subscription is said to be there that may miss the answer")
		}
		time.Sleep(11 * time.Minute)
		if why := has("a/long-replies", "new"); why != "" {
			t.Errorf("after the call: %s", why)
		}
	})
}
