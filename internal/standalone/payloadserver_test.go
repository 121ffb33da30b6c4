package standalone

import (
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestPayloadsAreFoundOnTheBackendThatTheLogsHaveLeft(t *testing.T) {
	t.Parallel()
	const store, large = "  claim-check: 'store: nats://claims'\n", 300 << 10
	n := startServer(t, server.Options{})
	s, w := newSite(t), newWard(t)
	s.write("fan.yaml", fanYAML+subscriptionYAML("step", w.URL+"/step", "  delivery: {retry: 999, backoffDelay: PT2S, backoffMax: PT2S}\n"))
	s.write("config.yaml", configDataYAML(store))
	r := s.start()
	if status, err := r.sendData("/default/fan", "large", strings.Repeat("x", large)); status != http.StatusAccepted || err != nil {
		t.Fatalf("status %d, %v", status, err)
	}
	s.write("config.yaml", configDataYAML(store+"  backend: nats\n  nats: 'url: "+n.ClientURL()+"'\n"))
	await.For(t, "the move", func() bool {
		p := r.places(t)["default/fan"]
		return strings.HasPrefix(p.Home, "nats") && !p.Moving()
	})
	r.finish()

	w.ill.Store(false)
	s.start()
	await.For(t, "the event to come", func() bool { got, _ := w.at("/step"); return len(got) > 0 })
	if got, _ := w.at("/step"); got[0] != fmt.Sprintf("large %d x", large) {
		t.Errorf("the step got %q", got)
	}
}

// stopServer shuts a server down, and returns the function that starts it again with its port and its data.
func stopServer(t *testing.T, n *server.Server) (restart func()) {
	o := &server.Options{Host: "127.0.0.1", Port: n.Addr().(*net.TCPAddr).Port, JetStream: true, StoreDir: filepath.Dir(n.StoreDir()), NoSigs: true}
	n.Shutdown()
	n.WaitForShutdown()
	return func() {
		again, err := server.NewServer(o)
		if err != nil {
			t.Fatal(err)
		}
		again.Start()
		t.Cleanup(again.Shutdown)
	}
}

func TestRun_StartsWhileThePayloadServerIsAway(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"with a new data folder", "after the logs have left it"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			logs, payloads := startServer(t, server.Options{}), startServer(t, server.Options{})
			s, w := newSite(t), newWard(t)
			w.ill.Store(false)
			s.write("fan.yaml", fanYAML+subscriptionYAML("step", w.URL+"/step", ""))
			configure := func(backend *server.Server, store string) {
				s.write("config.yaml", configDataYAML("  claim-check: 'store: "+store+"'\n  backend: nats\n  nats: 'url: "+backend.ClientURL()+"'\n"))
			}
			if name == "with a new data folder" {
				configure(logs, "nats://claims?url="+payloads.ClientURL())
			} else {
				configure(payloads, "nats://claims")
				r := s.start()
				before := r.places(t)["default/fan"].Home
				configure(logs, "nats://claims")
				await.For(t, "the move", func() bool { p := r.places(t)["default/fan"]; return p.Home != before && !p.Moving() })
				r.finish()
			}
			restart := stopServer(t, payloads)
			r := s.start()
			accepts := func(id string, size int) bool {
				status, _ := r.sendData("/default/fan", id, strings.Repeat("x", size))
				return status == http.StatusAccepted
			}
			if !accepts("small", 1) || accepts("large", 300<<10) {
				t.Error("want small events accepted, and large ones refused")
			}
			await.For(t, "the small event", func() bool { got, _ := w.at("/step"); return len(got) > 0 })
			restart()
			await.For(t, "the store to be opened", func() bool { return accepts("large", 300<<10) })
			await.For(t, "the large event", func() bool { got, _ := w.at("/step"); return len(got) > 1 })
			r.finish()
		})
	}
}

func TestRun_AnAddedProcessDoesNotMissThePayloadServer(t *testing.T) {
	t.Parallel()
	f, links := newFleet(t), make(chan string, 8)
	flow := approvalYAML(t, links)(f.step("ship"))
	onNewServer := func() string {
		url := startServer(t, server.Options{}).ClientURL()
		return configDataYAML("  claim-check: 'store: nats://claims'\n  backend: nats\n  nats: 'url: "+url+"'\n") + "---\n" + flow
	}
	from, to := onNewServer(), onNewServer()
	first := f.add(from)
	first.accept(orders, "1")
	await.For(t, "the link", func() bool { return len(links) > 0 })
	link := strings.Split(<-links, first.base)[1]
	first.editAll(1, to)

	s, withKey := newSite(t), func(c *Config) { c.Key = f.key }
	s.write("all.yaml", to)
	if err := s.begin(withKey).end(); err == nil || !strings.Contains(err.Error(), "start with the former backend") {
		t.Fatalf("the start ended with: %v", err)
	}
	s.write("all.yaml", from)
	added := s.start(withKey)
	added.editAll(1, to)
	added.finish()
	added = s.start(withKey)
	await.For(t, "the link to work", func() bool { return added.post(link, "approved") == http.StatusAccepted })
}
