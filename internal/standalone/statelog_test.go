package standalone

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const firstStateLog = stateLogs + "0"

func packed(text []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = w.Write(text) // writing to memory cannot fail
	_ = w.Close()
	return out.Bytes()
}

// awaitCopies waits until the first state log has n unacked records.
func awaitCopies(t *testing.T, b backend.Backend, n int64) {
	t.Helper()
	await.For(t, fmt.Sprint(n, " copies of the state"), func() bool {
		lag, err := b.Lag(t.Context(), firstStateLog, stateLogGroup)
		return err == nil && lag.Records == n
	})
}

func connectTo(t *testing.T, broker *server.Server) backend.Backend {
	t.Helper()
	b, err := backends.NATS(t.Context(), &manifest.NATS{URL: broker.ClientURL()}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close(context.Background()) })
	return b
}

// leaveAnEvent runs a process on a NATS server, and stops it with an undelivered event. It returns a client of the
// server.
func leaveAnEvent(t *testing.T) (*site, backend.Backend) {
	t.Helper()
	broker := startServer(t, server.Options{})
	s := newSite(t)
	s.write("flow.yaml", sequenceYAML("flow", "Always", "http://127.0.0.1:9")+natsYAML(broker)) // nothing listens there
	r := s.start()
	r.accept("/"+flowLog, "left")
	b := connectTo(t, broker)
	awaitCopies(t, b, 1)
	r.finish()
	s.write("flow.yaml", sequenceYAML("flow", "Always", s.step("step"))+natsYAML(broker))
	return s, b
}

func TestAStartGoesOnWithADamagedCopyOfTheState(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(*stateCopy) ([]byte, error){
		"a null channel": func(c *stateCopy) ([]byte, error) {
			c.Table.Channels = append(c.Table.Channels, nil)
			return c.encode()
		},
		"no copy at all": func(*stateCopy) ([]byte, error) { return []byte("garbage"), nil },
	} {
		for _, folder := range []string{"the same", "an empty"} {
			t.Run(name+", with "+folder+" folder", func(t *testing.T) {
				t.Parallel()
				s, b := leaveAnEvent(t)
				st, err := openState(s.data)
				if err != nil {
					t.Fatal(err)
				}
				data, err := damage(st.copyFor("another"))
				if err == nil {
					err = b.Publish(t.Context(), firstStateLog, &backend.Record{Key: stateLogGroup, Data: data})
				}
				if err != nil {
					t.Fatal(err)
				}
				next := s
				if folder == "an empty" {
					next = s.elsewhere()
				}
				r := next.start()
				s.wantDelivered("step", "left")
				r.awaitLog("damaged")
				awaitCopies(t, b, 1)
			})
		}
	}
}

func TestAProcessKeepsTheNamesThatACopyLacks(t *testing.T) {
	t.Parallel()
	s, b := leaveAnEvent(t)
	release := s.stall("step")
	if err := b.Publish(t.Context(), firstStateLog, &backend.Record{Key: stateLogGroup, Data: packed([]byte(`{"version":1}`))}); err != nil {
		t.Fatal(err)
	}
	s.start()
	awaitCopies(t, b, 1)
	release()
	s.wantDelivered("step", "left")
}

func TestALostCopyOfTheStateIsWrittenAnew(t *testing.T) {
	t.Parallel()
	broker := startServer(t, server.Options{})
	s := newSite(t)
	s.write("flow.yaml", sequenceYAML("flow", "Always", s.step("step"))+natsYAML(broker))
	r := s.start()
	b := connectTo(t, broker)
	awaitCopies(t, b, 1)
	conn, err := nats.Connect(broker.ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}
	for info := range js.ListStreams(t.Context()).Info() {
		if info.Config.Retention != jetstream.InterestPolicy {
			continue // skip the stream in which the backend keeps its catalog of logs
		}
		stream, err := js.Stream(t.Context(), info.Config.Name)
		if err == nil {
			err = stream.Purge(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	r.awaitLog("the broker has")
	awaitCopies(t, b, 1)
}

func TestANewFolderOnASharedBackendSaysWhatNeedsAKey(t *testing.T) {
	t.Parallel()
	said := func(r *running) string {
		t.Helper()
		r.finish()
		level, _, _ := strings.Cut(r.logs.find("need --key"), " ")
		return level
	}
	s, _ := leaveAnEvent(t)
	if level := said(s.start()); level != "" {
		t.Errorf("with the same folder: %s, want no line", level)
	}
	if level := said(s.elsewhere().start()); level != "WARN" {
		t.Errorf("with the events of an earlier process: %q, want a warning", level)
	}
	s = newSite(t)
	s.write("flow.yaml", channelYAML)
	if level := said(s.start()); level != "" {
		t.Errorf("on the embedded backend: %s, want no line", level)
	}
	s.write("config.yaml", natsYAML(startServer(t, server.Options{})))
	if level := said(s.elsewhere().start()); level != "INFO" {
		t.Errorf("on an empty broker: %q, want a notice", level)
	}
	if level := said(s.elsewhere().start(func(c *Config) { c.Key = filepath.Join(t.TempDir(), "key") })); level != "" {
		t.Errorf("with a key: %s, want no line", level)
	}
}
