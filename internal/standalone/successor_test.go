package standalone

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// natsYAML returns a config-sidestep that selects the external server s.
func natsYAML(s *server.Server) string {
	return "---\n" + configDataYAML(fmt.Sprintf("  backend: nats\n  nats: 'url: %s'\n", s.ClientURL()))
}

// elsewhere returns a site that shares the YAML files of s, but has a new, empty data folder.
func (s *site) elsewhere() *site {
	s.t.Helper()
	other := newSite(s.t)
	other.dir = s.dir
	return other
}

// awaitStateLog waits until the state file names the log on the broker to which the state is copied.
func (s *site) awaitStateLog() {
	s.t.Helper()
	await.For(s.t, "the copy of the state", func() bool {
		return strings.Contains(string(readFile(s.t, filepath.Join(s.data, stateFile))), stateLogs)
	})
}

func ids(prefix string, n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprint(prefix, i))
	}
	return all
}

func TestAStartWithAnEmptyFolderGoesOnWithTheEventsOnTheBroker(t *testing.T) {
	t.Parallel()
	t.Run("NATS", func(t *testing.T) {
		t.Parallel()
		goOnWithAnEmptyFolder(t, natsYAML(startServer(t, server.Options{})))
	})
	t.Run("Kafka", func(t *testing.T) {
		t.Parallel()
		address := kafkaAddress(t)
		if address == "" {
			t.Skip("there is no Kafka broker")
		}
		goOnWithAnEmptyFolder(t, "---\n"+configDataYAML(fmt.Sprintf("  backend: kafka\n  kafka: 'brokers: [%q]'\n", address)))
	})
}

func goOnWithAnEmptyFolder(t *testing.T, broker string) {
	a := newSite(t)
	release := a.stall("step")
	a.write("flow.yaml", sequenceYAML("flow", "Always", a.step("step"))+broker)
	first := a.start()
	first.accept("/default/flow-kn-sequence-0", ids("e", 100)...)
	a.awaitStateLog()
	first.stop()
	if err := first.end(); err != nil {
		t.Fatal(err)
	}
	release()
	b := a.elsewhere()
	b.start()
	a.wantDelivered("step", ids("e", 100)...)
}

// The state is copied to the broker shortly after the files change. A process that is stopped sooner must still write that copy.
func TestAStopRightAfterAnEditLeavesItsEventsToTheSuccessor(t *testing.T) {
	t.Parallel()
	a := newSite(t)
	a.write("flow.yaml", sequenceYAML("flow", "Always", a.step("step"))+natsYAML(startServer(t, server.Options{})))
	first := a.start()
	a.awaitStateLog()
	time.Sleep(leaderPoll / 4)                                                 // so that the edit is applied just after the next poll
	a.write("late.yaml", sequenceYAML("late", "Always", "http://127.0.0.1:9")) // nothing listens there
	first.applied(1)
	first.accept("/default/late-kn-sequence-0", "e")
	first.stop()
	if err := first.end(); err != nil {
		t.Fatal(err)
	}
	a.write("late.yaml", sequenceYAML("late", "Always", a.step("late")))
	a.elsewhere().start()
	a.wantDelivered("late", "e")
}

func TestTwoProcessesWithTheSameFilesEachGetAllEvents(t *testing.T) {
	t.Parallel()
	nats := startServer(t, server.Options{})
	one, two := newSite(t), newSite(t)
	one.write("flow.yaml", sequenceYAML("flow", "Always", one.step("step"))+natsYAML(nats))
	two.write("flow.yaml", sequenceYAML("flow", "Always", two.step("step"))+natsYAML(nats))
	first := one.start()
	second := two.start()
	first.accept("/default/flow-kn-sequence-0", ids("a", 20)...)
	second.accept("/default/flow-kn-sequence-0", ids("b", 20)...)
	for _, s := range []*site{one, two} {
		s.wantDelivered("step", append(ids("a", 20), ids("b", 20)...)...)
	}
}

// A process with a new data folder must deliver the events that its predecessor was retrying, even though it has a new key and so
// cannot verify the events' signed headers.
func TestEventsThatWaitForARetryAreGoneOnWith(t *testing.T) {
	t.Parallel()
	nats := startServer(t, server.Options{})
	a := newSite(t)
	var works atomic.Bool
	step := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !works.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		a.seen["step"] = append(a.seen["step"], r.Header.Get("ce-id"))
	}))
	t.Cleanup(step.Close)
	a.write("flow.yaml", strings.ReplaceAll(sequenceYAML("flow", "Always", step.URL), "PT0.05S", "PT3S")+natsYAML(nats))
	first := a.start()
	first.accept("/default/flow-kn-sequence-0", ids("e", 50)...)
	a.awaitStateLog()
	time.Sleep(time.Second)
	first.stop()
	if err := first.end(); err != nil {
		t.Fatal(err)
	}
	works.Store(true)
	a.elsewhere().start()
	a.wantDelivered("step", ids("e", 50)...)
}

// If a process stops without releasing its state copy, the broker redelivers the copy only after the ack timeout. The next
// process must wait that long for it.
func TestASuccessorWaitsForACopyThatNobodyGaveBack(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes as long as an ack wait")
	}
	t.Parallel()
	broker := startServer(t, server.Options{})
	a := newSite(t)
	a.write("flow.yaml", sequenceYAML("flow", "Always", a.step("step"))+natsYAML(broker))
	first := a.start()
	a.awaitStateLog()
	first.stop()
	if err := first.end(); err != nil {
		t.Fatal(err)
	}
	held := takeStateCopy(t, broker)
	defer time.AfterFunc(2*time.Second, func() { _ = held.InProgress() }).Stop() // extends the ack wait well past the successor's startup
	if logs := a.elsewhere().start().logs.String(); !strings.Contains(logs, "going on with the events that an earlier process has left") {
		t.Errorf("the successor did not go on from the copy:\n%s", logs)
	}
}

// takeStateCopy fetches the state copy from the broker without acking it.
func takeStateCopy(t *testing.T, broker *server.Server) jetstream.Msg {
	t.Helper()
	conn, err := nats.Connect(broker.ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}
	var held jetstream.Msg
	for name := range js.StreamNames(t.Context()).Name() {
		stream, err := js.Stream(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		for info := range stream.ListConsumers(t.Context()).Info() {
			if info.Config.Description != stateLogGroup {
				continue
			}
			consumer, err := stream.Consumer(t.Context(), info.Name)
			if err == nil {
				held, err = consumer.Next(jetstream.FetchMaxWait(testTimeout))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	if held == nil {
		t.Fatal("the broker has no copy of the state")
	}
	return held
}

func TestAProcessThatComesBackDoesNotTakeTheEventsOfItsSuccessor(t *testing.T) {
	t.Parallel()
	nats := startServer(t, server.Options{})
	a := newSite(t)
	a.write("flow.yaml", sequenceYAML("flow", "Always", a.step("step"))+natsYAML(nats))
	first := a.start()
	a.awaitStateLog()
	first.stop()
	if err := first.end(); err != nil {
		t.Fatal(err)
	}
	b := newSite(t)
	b.write("flow.yaml", sequenceYAML("flow", "Always", b.step("step"))+natsYAML(nats))
	successor := b.start()
	back := a.start()
	await.For(t, "the former process to see it", func() bool { return strings.Contains(back.logs.String(), "another process went on") })
	successor.accept("/default/flow-kn-sequence-0", ids("e", 20)...)
	a.wantDelivered("step", ids("e", 20)...)
	b.wantDelivered("step", ids("e", 20)...)
}

// publishCopy stores a copy of a site's state, as another process would.
func publishCopy(t *testing.T, s *site, b backend.Backend, process string) {
	t.Helper()
	st, err := openState(s.data)
	if err != nil {
		t.Fatal(err)
	}
	data, err := st.copyFor(process).encode()
	if err == nil {
		err = b.Publish(t.Context(), firstStateLog, &backend.Record{Key: stateLogGroup, Data: data})
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestAStartGoesOnWithTheOrderThatTheLogsWereMadeWith(t *testing.T) {
	t.Parallel()
	for _, folder := range []string{"the same", "an empty"} {
		t.Run("with "+folder+" folder", func(t *testing.T) {
			t.Parallel()
			nats := startServer(t, server.Options{})
			s := newSite(t)
			key := func(c *Config) { c.Key = filepath.Join(s.dir, "key") }
			flow := sequenceYAML("flow", "Always", s.step("step"))
			s.write("flow.yaml", flow+natsYAML(nats))
			first := s.start(key)
			first.stop()
			if err := first.end(); err != nil {
				t.Fatal(err)
			}
			s.write("flow.yaml", strings.Replace(flow, "Always", "Always, ordering: PerKey", 1)+natsYAML(nats))
			next := s
			if folder == "an empty" {
				next = s.elsewhere()
			}
			again := next.start(key)
			again.accept("/default/flow-kn-sequence-0", ids("e", 20)...)
			s.wantDelivered("step", ids("e", 20)...)
			if !strings.Contains(again.logs.String(), "spec.ordering cannot change") {
				t.Error("no word about the ordering")
			}
			s.write("other.yaml", sequenceYAML("other", "Always", s.step("other")))
			again.applied(1)
		})
	}
}

func TestAProcessGoesOnWhereItsSuccessorEnded(t *testing.T) {
	t.Parallel()
	nats := startServer(t, server.Options{})
	a := newSite(t)
	a.write("flow.yaml", sequenceYAML("flow", "Always", a.step("step"))+natsYAML(nats))
	end := func(r *running) {
		t.Helper()
		r.awaitStateLog()
		r.stop()
		if err := r.end(); err != nil {
			t.Fatal(err)
		}
	}
	end(a.start())
	late := sequenceYAML("late", "Always", a.step("late"))
	a.write("late.yaml", late)
	b := a.elsewhere()
	successor := b.start()
	successor.accept("/default/late-kn-sequence-0", "0")
	a.wantDelivered("late", "0")
	paused := sequenceYAML("late", "Always", "http://127.0.0.1:9") // nothing listens there
	a.write("late.yaml", paused)
	await.For(t, "the edit", func() bool { return successor.metric(`sidestep_reloads_total{result="applied"} 1`) })
	successor.accept("/default/late-kn-sequence-0", ids("e", 20)...)
	end(successor)
	a.write("late.yaml", late)
	a.start()
	a.wantDelivered("late", ids("e", 20)...)
}
