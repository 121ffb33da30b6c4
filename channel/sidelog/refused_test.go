//go:build !lean

package sidelog_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// limitedNATS is a server with a limit on consumers. exhaust(true) uses up the limit, and exhaust(false) frees it.
func limitedNATS(t *testing.T) (_ backend.Backend, exhaust func(bool)) {
	s, err := server.NewServer(&server.Options{
		Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: t.TempDir(), NoLog: true, NoSigs: true,
	})
	must(t, err)
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(time.Minute) {
		t.Fatal("the server does not start")
	}
	must(t, s.GlobalAccount().UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": {
		MaxConsumers: 8, MaxMemory: -1, MaxStore: -1, MaxStreams: -1, MaxAckPending: -1, MemoryMaxStreamBytes: -1, StoreMaxStreamBytes: -1,
	}}))
	b, err := natsbackend.Connect(t.Context(), natsbackend.Config{URL: s.ClientURL(), Streams: 1})
	must(t, err)
	return b, func(exhausted bool) {
		const other = "other/channel"
		if !exhausted {
			must(t, b.DeleteLog(t.Context(), other))
			return
		}
		_, err := b.EnsureLog(t.Context(), backend.Log{Name: other})
		for i := 0; err == nil && i < 100; i++ {
			err = b.EnsureGroup(t.Context(), other, backend.Group{Name: fmt.Sprint("g", i)})
		}
		if err == nil || !strings.Contains(err.Error(), "max_consumers") {
			t.Fatalf("the limit is not reached: %v", err)
		}
	}
}

// limitedKafka is a broker that refuses new topics while its quota is exhausted, as hosted services do.
func limitedKafka(t *testing.T) (_ backend.Backend, exhaust func(bool)) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	must(t, err)
	t.Cleanup(cluster.Close)
	var exhausted atomic.Bool
	cluster.ControlKey(int16(kmsg.CreateTopics), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		answer := r.ResponseKind().(*kmsg.CreateTopicsResponse)
		for _, asked := range r.(*kmsg.CreateTopicsRequest).Topics {
			refusal := kmsg.NewCreateTopicsResponseTopic()
			refusal.Topic, refusal.ErrorCode, refusal.ErrorMessage = asked.Topic, kerr.PolicyViolation.Code, new("too many topics")
			answer.Topics = append(answer.Topics, refusal)
		}
		return answer, nil, exhausted.Load()
	})
	b, err := kafkabackend.Connect(t.Context(), kafkabackend.Config{Brokers: cluster.ListenAddrs()})
	must(t, err)
	return b, exhausted.Store
}

var limitedBackends = map[string]func(*testing.T) (backend.Backend, func(bool)){"NATS": limitedNATS, "Kafka": limitedKafka}

// If the backend first refuses a side log and later creates it, the log must be announced. Otherwise the engine would not read it
// until the next poll.
func TestASideLogIsAnnouncedWhenItIsAllowedAtLast(t *testing.T) {
	for name, limited := range limitedBackends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, exhaust := limited(t)
			defer b.Close(context.Background())
			step := &flow.Step{Subscription: &flow.Subscription{UID: "u"}, Channel: &flow.Channel{Namespace: "ns", Name: "c"}}
			_, err := b.EnsureLog(t.Context(), backend.Log{Name: "ns/c", Groups: &backend.Groups{{Name: "u"}}})
			must(t, err)
			var announced atomic.Bool
			logs := sidelog.New(t.Context(), b, func(string) { announced.Store(true) })
			_, err = logs.List(t.Context())
			must(t, err)
			publish := func() error { return logs.Publish(t.Context(), step, sidelog.Redriven, &backend.Record{}) }
			exhaust(true)
			for range 2 { // the backend refuses the first attempt; the second gets the cached error
				if publish() == nil {
					t.Fatal("the side log was not refused")
				}
			}
			exhaust(false)
			await.For(t, "the record to be stored", func() bool { return publish() == nil })
			if !announced.Load() {
				t.Error("the side log has a record, and was not announced")
			}
		})
	}
}

func TestARefusedSideLogLosesNoEvent(t *testing.T) {
	for name, limited := range limitedBackends {
		for _, ordered := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, ordered %v", name, ordered), func(t *testing.T) {
				t.Parallel()
				b, exhaust := limited(t)
				defer b.Close(context.Background())
				refuseSideLogs(t, b, ordered, exhaust)
			})
		}
	}
}

// refusedLetters is an Observer that records whether storing a dead letter failed.
type refusedLetters struct{ seen atomic.Bool }

func (*refusedLetters) End(*channel.End) {}

func (r *refusedLetters) Hop(h *channel.Hop) {
	if h.Leg == channel.ToDeadLetter && h.Result.Err != nil {
		r.seen.Store(true)
	}
}

func refuseSideLogs(t *testing.T, b backend.Backend, ordered bool, exhaust func(bool)) {
	var mu sync.Mutex
	attempts := make(map[string]int)
	step := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		id := r.Header.Get("Ce-Id")
		if attempts[id]++; id == "invalid" {
			w.WriteHeader(http.StatusBadRequest)
		} else if attempts[id] == 1 {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	defer step.Close()
	attempted := func(id string, n int) func() bool {
		return func() bool { mu.Lock(); defer mu.Unlock(); return attempts[id] == n }
	}
	c := &channel.Channel{Namespace: "ns", Name: "c", Ordered: ordered, Subscriptions: []*channel.Subscription{{
		UID: "u", Subscriber: &egress.Target{URL: step.URL}, Policy: egress.Policy{Retry: 1, Delay: 1200 * time.Millisecond}, // long enough to need a side log
	}}}
	_, err := b.EnsureLog(t.Context(), c.Log())
	must(t, err)
	must(t, b.EnsureGroup(t.Context(), c.LogName(), backend.Group{Name: "u"}))
	exhaust(true)

	var log testlog.Buffer
	var refusals refusedLetters
	sender := egress.New(egress.Config{})
	defer sender.Close()
	d, err := channel.New(channel.Config{
		Backend: b, Sender: sender, Key: []byte("a secret of 16 bytes or more"), Logger: log.Logger(), Observer: &refusals,
	})
	must(t, err)
	defer d.Close(context.Background())
	_, err = d.Apply(&channel.Table{Channels: []*channel.Channel{c}})
	must(t, err)
	publish := func(id string) {
		view := d.Hold()
		defer view.Release()
		must(t, d.Publish(t.Context(), view.ByName("ns", "c"), &event.Event{
			SpecVersion: "1.0", ID: id, Source: "/test", Type: "t", Attributes: []event.Attribute{{Name: "partitionkey", Value: "k"}},
		}))
	}
	stored := func(unsettled, deadLetters int64) func() bool {
		return func() bool {
			is, err := sidelog.BacklogOf(t.Context(), b, sidelog.Group{Log: c.LogName(), UID: "u"})
			return err == nil && is.Unsettled.Records == unsettled && is.Kept.Records == deadLetters
		}
	}

	publish("refused")
	await.For(t, "a retry from memory", attempted("refused", 2))
	await.For(t, "its record to be settled", stored(0, 0))
	publish("invalid")
	await.For(t, "the dead letter to be refused", refusals.seen.Load)
	await.For(t, "the dead letter to stay in the channel's log", stored(1, 0))
	if !strings.Contains(log.String(), "they wait in memory") {
		t.Errorf("no warning in the log:\n%s", log.String())
	}

	exhaust(false)
	await.For(t, "the dead letter to be kept", stored(0, 1))
	publish("allowed") // this event waits in the side log that could not be created earlier
	await.For(t, "a retry from the side log", attempted("allowed", 2))
	await.For(t, "its record to be settled", stored(0, 1))
	if !attempted("refused", 2)() || !attempted("invalid", 1)() {
		t.Error("the step got an event too often")
	}
}
