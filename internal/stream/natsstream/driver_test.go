package natsstream

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/drivertest"
)

var must = drivertest.Must

// fixture is a server with the stream ORDERS. The users "source" and "sink" have only the rights that the manual lists.
type fixture struct {
	t      *testing.T
	js     jetstream.JetStream
	orders jetstream.Stream
	source stream.Source
}

func newFixture(t *testing.T, config jetstream.StreamConfig) *fixture {
	t.Parallel()
	user := func(name string, publish ...string) *server.User {
		return &server.User{Username: name, Password: "sesame", Permissions: &server.Permissions{
			Publish: &server.SubjectPermission{Allow: publish}, Subscribe: &server.SubjectPermission{Allow: []string{"_INBOX.>"}},
		}}
	}
	return startFixture(t, config, &server.Options{
		MaxPayload: 4 << 20, NoAuthUser: "admin",
		Users: []*server.User{{Username: "admin", Password: "sesame"}, user("sink", "orders.new"), user("source",
			"$JS.API.STREAM.INFO.ORDERS", "$JS.API.CONSUMER.INFO.ORDERS.billing", "$JS.API.CONSUMER.CREATE.ORDERS.billing",
			"$JS.API.CONSUMER.CREATE.ORDERS.billing.>", "$JS.API.CONSUMER.MSG.NEXT.ORDERS.billing", "$JS.ACK.ORDERS.billing.>", "$JS.ACK.*.*.ORDERS.billing.>")},
	})
}

func startFixture(t *testing.T, config jetstream.StreamConfig, o *server.Options, login ...nats.Option) *fixture {
	o.Host, o.Port, o.JetStream, o.StoreDir, o.NoSigs, o.AuthTimeout, o.TLSTimeout = "127.0.0.1", -1, true, t.TempDir(), true, 60, 60
	s, err := server.NewServer(o)
	must(t, err)
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	await.For(t, "the server", func() bool { return s.ReadyForConnections(time.Second) })
	nc, err := nats.Connect(s.ClientURL(), append(login, nats.Timeout(time.Minute))...)
	must(t, err)
	t.Cleanup(nc.Close)
	f := &fixture{t: t, source: stream.Source{Endpoint: stream.Endpoint{Namespace: "shop", Name: "orders", URL: s.ClientURL()}, Stream: "ORDERS", ConsumerGroup: "billing"}}
	f.js, err = jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	must(t, err)
	config.Name, config.Subjects = "ORDERS", []string{"orders.*"}
	f.orders, err = f.js.CreateStream(t.Context(), config)
	must(t, err)
	return f
}

func (f *fixture) as(user string) driver.Access {
	return drivertest.Access(f.t, map[string]string{"user": user, "password": "sesame\n"})
}

func (f *fixture) publish(subject string, values ...string) {
	for _, value := range values {
		_, err := f.js.PublishAsync(subject, []byte(value))
		must(f.t, err)
	}
	<-f.js.PublishAsyncComplete()
}

func (f *fixture) open() (r driver.Reader) {
	f.t.Helper()
	a := f.as("source")
	await.For(f.t, "a reader", func() (err error) { // the server may not have noticed the end of the last reader yet
		r, err = Driver{}.OpenReader(f.t.Context(), new(f.source), a)
		return err
	})
	f.t.Cleanup(r.Close)
	return r
}

func (f *fixture) refused(a driver.Access, want stream.Reason) {
	f.t.Helper()
	_, err := Driver{}.OpenReader(f.t.Context(), &f.source, a)
	drivertest.WantReason(f.t, err, want)
}

func numbers(n int) (values []string) {
	for i := range n {
		values = append(values, fmt.Sprint(i))
	}
	return values
}

func TestTheNextReaderGetsUnackedMessagesFirst(t *testing.T) {
	for name, wait := range map[string]time.Duration{"closed": time.Hour, "killed": time.Second} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy})
			_, err := f.orders.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "billing", AckWait: wait})
			must(t, err)
			values := numbers(900)
			f.publish("orders.new", values[:600]...)
			r := f.open()
			first, _ := drivertest.Read(t, r, 600)
			must(t, r.Commit(t.Context(), map[driver.Partition]int64{{Topic: "ORDERS"}: first[100].Offset}))
			if name == "killed" {
				r.(*reader).nc.Close()
			}
			r.Close()
			r = f.open()
			f.publish("orders.new", values[600:]...)
			if again := drivertest.Expect(t, r, values[100:]...); again[0].Name != first[100].Name || again[0].Event.ID != first[100].Event.ID {
				t.Errorf("got %+v after %+v", again[0], first[100])
			}
			drivertest.WantProgress(t, r, 0, 0)
		})
	}
}

func TestASourceReadsItsSubjectsFromItsFirstStart(t *testing.T) {
	f := newFixture(t, jetstream.StreamConfig{})
	f.source.Subjects = []string{"orders.new"}
	f.publish("orders.new", "before the first start")
	r := f.open()
	large := strings.Repeat("x", 2*batchBytes)
	f.publish("orders.paid", "other")
	f.publish("orders.new", "a", large, "")
	if e := drivertest.Expect(t, r, "a", large, "")[0].Event; e.Get("subject") != "orders.new" || e.Get("partitionkey") != "orders.new" {
		t.Errorf("got %+v", e)
	}
	r.Close()
	f.source.Subjects = []string{"orders.new", "orders.sent"}
	r = f.open()
	f.publish("orders.sent", "b")
	drivertest.Expect(t, r, "b")
	drivertest.WantProgress(t, r, 0, 0)
}

func TestExpiredMessagesAreCounted(t *testing.T) {
	for name, subjects := range map[string][]string{"all": nil, "filtered": {"orders.new"}} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, jetstream.StreamConfig{MaxMsgs: 3})
			f.source.Subjects, f.source.InitialOffset = subjects, stream.Earliest
			f.publish("orders.new", numbers(10)...)
			r := f.open()
			drivertest.WantProgress(t, r, 3, 0)
			must(t, f.orders.Purge(t.Context(), jetstream.WithPurgeKeep(1)))
			drivertest.WantProgress(t, r, 1, 2)
			drivertest.Expect(t, r, "9")
			drivertest.WantProgress(t, r, 0, 0)
			if subjects == nil {
				r.Close()
				f.open().Close() // waits until the server has dropped the open pull request
				f.publish("orders.new", numbers(8)...)
				r = f.open()
				drivertest.Expect(t, r, "5", "6", "7")
				drivertest.WantProgress(t, r, 0, 5)
			}
		})
	}
}

func TestRefusalsHaveReasons(t *testing.T) {
	f := newFixture(t, jetstream.StreamConfig{})
	f.refused(f.as("nobody"), stream.LoginFailed)
	f.refused(f.as(""), stream.SecretUnusable)
	f.refused(f.as("sink"), stream.NotAuthorized)
	forbidden := f.as("source")
	forbidden.Allow = func(string) error { return stream.Problemf(stream.ServerNotAllowed, "no") }
	f.refused(forbidden, stream.ServerNotAllowed)

	r := f.open()
	f.publish("orders.new", "a", "b")
	_, err := f.js.Conn().Request("$JS.API.CONSUMER.MSG.NEXT.ORDERS.billing", nil, time.Minute)
	must(t, err)
	_, err = r.Read(t.Context())
	drivertest.WantReason(t, err, stream.GroupInUse) // "b" must not overtake "a"
	f.source.Name = "second"
	f.refused(f.as("source"), stream.GroupInUse)

	f.source.Stream = "prod-catalog"
	f.refused(f.as("admin"), stream.TopicNotFound)
	b, err := natsbackend.Connect(t.Context(), natsbackend.Config{URL: f.source.URL, Prefix: "prod"})
	must(t, err)
	defer b.Close(t.Context())
	f.refused(f.as("admin"), stream.NotAuthorized)
}

func TestASinkWritesEachIdempotencyKeyOnce(t *testing.T) {
	f := newFixture(t, jetstream.StreamConfig{MaxMsgSize: 1000})
	_, err := Driver{}.OpenWriter(t.Context(), &stream.Sink{Endpoint: f.source.Endpoint, Subject: "bills"}, f.as("admin"))
	drivertest.WantReason(t, err, stream.TopicNotFound)
	w, err := Driver{}.OpenWriter(t.Context(), &stream.Sink{Endpoint: f.source.Endpoint, Subject: "orders.new"}, f.as("sink"))
	must(t, err)
	defer w.Close()
	r := f.open()
	for _, key := range []string{"a", "a", "b"} {
		must(t, w.Write(t.Context(), drivertest.Event(key), key))
	}
	if got, want := drivertest.Expect(t, r, "a", "b")[0].Event, drivertest.Event("a"); got.ID != want.ID || got.DataContentType != want.DataContentType {
		t.Errorf("got %+v", got)
	}
	for _, size := range []int{2000, 5 << 20} {
		if err := w.Write(t.Context(), drivertest.Event(strings.Repeat("x", size)), "c"); !errors.Is(err, driver.ErrRejected) {
			t.Errorf("%d bytes: got %v", size, err)
		}
	}
}

func TestAClientThatTakesEveryMessageIsNoticed(t *testing.T) {
	f := newFixture(t, jetstream.StreamConfig{})
	r := f.open()
	f.publish("orders.new", "a")
	m, err := f.js.Conn().Request("$JS.API.CONSUMER.MSG.NEXT.ORDERS.billing", nil, time.Minute)
	must(t, err)
	must(t, m.AckSync(nats.AckWait(time.Minute)))
	drivertest.WantProgress(t, r, 0, 0)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err = r.Read(ctx)
	drivertest.WantReason(t, err, stream.GroupInUse)
}

func TestAWorkQueuesOldMessagesAreReadOnlyOnRequest(t *testing.T) {
	f := newFixture(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy})
	f.publish("orders.new", "old")
	f.refused(f.as("source"), stream.Unsupported)
	f.source.InitialOffset = stream.Earliest
	drivertest.Expect(t, f.open(), "old")
}

func TestAskingForTheLagMakesNoConsumer(t *testing.T) {
	f := newFixture(t, jetstream.StreamConfig{})
	if _, err := (Driver{}).Lag(t.Context(), &f.source, f.as("source")); !errors.Is(err, jetstream.ErrConsumerNotFound) {
		t.Errorf("got %v", err)
	}
	f.open().Close()
	f.publish("orders.new", "a", "b")
	await.For(t, "a lag of 2", func() bool {
		lag, err := Driver{}.Lag(t.Context(), &f.source, f.as("source"))
		return err == nil && lag == 2
	})
}

func TestAFullStreamIsNamed(t *testing.T) {
	for name, config := range map[string]jetstream.StreamConfig{
		"messages": {MaxMsgs: 1}, "bytes": {MaxBytes: 1100}, "subject": {MaxMsgsPerSubject: 1, DiscardNewPerSubject: true},
	} {
		t.Run(name, func(t *testing.T) {
			config.Discard = jetstream.DiscardNew
			f := newFixture(t, config)
			f.publish("orders.new", strings.Repeat("x", 1000))
			w, err := Driver{}.OpenWriter(t.Context(), &stream.Sink{Endpoint: f.source.Endpoint, Subject: "orders.new"}, f.as("sink"))
			must(t, err)
			defer w.Close()
			drivertest.WantReason(t, w.Write(t.Context(), drivertest.Event("a"), "a"), stream.StreamFull)
			must(t, f.orders.Purge(t.Context()))
			r := f.open()
			must(t, w.Write(t.Context(), drivertest.Event("a"), "a"))
			drivertest.Expect(t, r, "a")
		})
	}
}
