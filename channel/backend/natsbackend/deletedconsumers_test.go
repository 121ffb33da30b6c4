package natsbackend

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// deleteByHand deletes a group's consumer as "nats consumer rm" does.
func deleteByHand(t *testing.T, b *Backend, log, group string) {
	t.Helper()
	e, err := b.catalog.fetch(ctxOf(t), log)
	if err == nil {
		err = b.js.DeleteConsumer(ctxOf(t), b.names.shardStream(e.shard), consumer(e.Incarnation, group))
	}
	if err != nil {
		t.Fatal(err)
	}
}

func awaitLogged(t *testing.T, log *testlog.Buffer, text string) {
	t.Helper()
	await.For(t, "the log", func() error {
		if !strings.Contains(log.String(), text) {
			return fmt.Errorf("%q is not in %q", text, log.String())
		}
		return nil
	})
}

func wantReceived(t *testing.T, s backend.Subscription, data ...string) {
	t.Helper()
	for _, want := range data {
		if got := string(receive(t, s).Data); got != want {
			t.Errorf("received %q, want %q", got, want)
		}
	}
}

const consumerDeleted = "a consumer was deleted"

func TestALogTakesNoRecordWhileAConsumerIsLost(t *testing.T) {
	t.Parallel()
	open := Config{URL: "nats://" + brokertest.Start(t).Address}
	withoutAdvisories, _, _ := restricted(t, strings.Replace(documented(t, 0), `"$JS.EVENT.ADVISORY.CONSUMER.DELETED.*.*"`, "", 1))
	for name, tt := range map[string]struct {
		config                     Config
		member, ordered, cameAgain bool
	}{
		"with a member":           {config: open, member: true},
		"with an ordered member":  {config: open, member: true, ordered: true},
		"paused":                  {config: open},
		"deleted and made before": {config: open, cameAgain: true},
		"without the advisories":  {config: withoutAdvisories, member: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var said testlog.Buffer
			tt.config.Logger = said.Logger()
			b := connectTo(t, tt.config)
			log := makeLog(t, b, tt.ordered, "g", "other")
			if tt.cameAgain {
				if err := errors.Join(b.DeleteGroup(ctxOf(t), log, "g"), b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "g"})); err != nil {
					t.Fatal(err)
				}
			}
			publish(t, b, log, "before")
			var sub *member
			if tt.member {
				sub = subscribe(t, b, log, "g", backend.Options{})
				ackAll(t, sub, receive(t, sub))
			}
			deleteByHand(t, b, log, "g")
			if tt.member {
				_, err := sub.Receive(ctxOf(t))
				wantError(t, "Receive", err, backend.ErrLost)
			}
			awaitLogged(t, &said, consumerDeleted)
			wantError(t, "Publish", b.Publish(ctxOf(t), log, &backend.Record{Data: []byte("refused")}), backend.ErrLost)
			_, err := connectTo(t, tt.config).Subscribe(ctxOf(t), log, "g", backend.Options{})
			wantError(t, "Subscribe in a new process", err, backend.ErrLost)
			await.For(t, "the other group", left(t, b, log, "other", 1))

			publishOrRecreate(t, b, log)
			wantReceived(t, subscribe(t, b, log, "g", backend.Options{}), "x")
			wantReceived(t, subscribe(t, b, log, "other", backend.Options{}), "before", "x")
			if n := strings.Count(said.String(), consumerDeleted); n != 1 {
				t.Errorf("the loss is logged %d times: %s", n, said.String())
			}
		})
	}
}

func TestASideLogGetsItsLostConsumerWithTheNextRecord(t *testing.T) {
	t.Parallel()
	var said testlog.Buffer
	b := connectTo(t, Config{URL: "nats://" + brokertest.Start(t).Address, Logger: said.Logger()})
	side := backend.SideLog(makeLog(t, b, false, "g"), "g", "dead-letters")
	if err := backend.EnsureSideLog(ctxOf(t), b, side); err != nil {
		t.Fatal(err)
	}
	deleteByHand(t, b, side, "g")
	awaitLogged(t, &said, consumerDeleted)
	publish(t, b, side, "letter")
	wantReceived(t, subscribe(t, b, side, "g", backend.Options{}), "letter")
}

func TestAGroupOrLogThatAnotherProcessDeletesIsNotLost(t *testing.T) {
	t.Parallel()
	var said testlog.Buffer
	c := Config{URL: "nats://" + brokertest.Start(t).Address, Logger: said.Logger()}
	dispatcher, controller := connectTo(t, c), connectTo(t, c)
	log := makeLog(t, controller, false, "g", "h")
	g, h := subscribe(t, dispatcher, log, "g", backend.Options{}), subscribe(t, dispatcher, log, "h", backend.Options{})
	wantDeleted := func(sub *member, group string, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		_, received := sub.Receive(ctxOf(t))
		_, subscribed := dispatcher.Subscribe(ctxOf(t), log, group, backend.Options{})
		for _, err := range []error{received, subscribed} {
			if !errors.Is(err, backend.ErrNotFound) || errors.Is(err, backend.ErrLost) {
				t.Errorf("group %s: %v, want ErrNotFound", group, err)
			}
		}
	}
	wantDeleted(g, "g", controller.DeleteGroup(ctxOf(t), log, "g"))
	publish(t, dispatcher, log, "1")
	wantReceived(t, h, "1")
	wantDeleted(h, "h", controller.DeleteLog(ctxOf(t), log))
	if strings.Contains(said.String(), consumerDeleted) {
		t.Errorf("a loss is logged: %s", said.String())
	}
}

func TestADeletedAnchorConsumerIsMadeAnew(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{URL: "nats://" + brokertest.Start(t).Address})
	log := makeLog(t, b, false, "g")
	stream := b.names.shardStream(b.names.shardOf(log))
	for range 2 {
		await.For(t, "delete the anchor's consumer", func() error {
			publish(t, b, log, "x")
			return b.js.DeleteConsumer(ctxOf(t), stream, anchorConsumer)
		})
	}
}
