package standalone

import (
	"path/filepath"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/ops/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestAStartWithAKeyAndAnEmptyFolderFindsTheEventsOfAShortenedSequence(t *testing.T) {
	t.Parallel()
	nats, s := natsYAML(startServer(t, server.Options{})), newSite(t)
	key := func(c *Config) { c.Key = filepath.Join(s.dir, "key") }
	c := s.step("c")
	s.write("flow.yaml", sequenceYAML("f", "Always", s.step("a"), s.step("b"), c)+nats)
	first := s.start(key)
	api := &adminapi.Client{URL: first.admin, HTTP: client}
	if _, err := api.Pause(t.Context(), adminapi.Choice{Subscription: "default/f-kn-sequence-2"}); err != nil {
		t.Fatal(err)
	}
	first.accept("/default/f-kn-sequence-0", "1")
	awaitWhy(t, api, "is paused")
	first.stop()
	if err := first.end(); err != nil {
		t.Fatal(err)
	}

	s.write("flow.yaml", sequenceYAML("f", "Always", c)+nats)
	api.URL = s.elsewhere().start(key).admin
	s.wantDelivered("c", "1")
	await.For(t, "the lost positions to be deleted", func() bool {
		steps, _ := api.Flows(t.Context(), adminapi.Choice{})
		return len(steps) == 1
	})
}
