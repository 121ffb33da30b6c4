package natsbackend

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// The test lowers the server's default limit from 1,000 consumers to 3, to run faster.
func TestAStreamTakesMoreConsumersThanTheServersDefault(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{URL: "nats://" + runConfigured(t, `
		listen: "ADDRESS"
		jetstream: {store_dir: "FOLDER", limits: {default_max_consumers: 3}}`)})
	groups := numbered("g", 5)
	log := makeLog(t, b, false, groups...)
	publish(t, b, log, "1")
	for _, g := range groups {
		wantReceived(t, subscribe(t, b, log, g, backend.Options{}), "1")
	}
	makeLogInShard(t, b, shardOf(log)) // adding a log rewrites the stream's configuration, which must keep the raised limit
	stream, err := b.js.Stream(ctxOf(t), b.names.shardStream(shardOf(log)))
	if err != nil {
		t.Fatal(err)
	}
	if most := stream.CachedInfo().Config.MaxConsumers; most <= len(groups) {
		t.Errorf("after a change of its subjects the stream takes %d consumers", most)
	}
}

func TestTheConsumerLimitOfAnAccountIsLoggedAndNotWaitedFor(t *testing.T) {
	t.Parallel()
	var said testlog.Buffer
	b := connectTo(t, Config{User: "a", Password: "a", Logger: said.Logger(), URL: "nats://" + runConfigured(t, `
		listen: "ADDRESS"
		jetstream: {store_dir: "FOLDER"}
		accounts: {A: {jetstream: {max_file: 1GB, max_mem: 1MB, max_consumers: 2}, users: [{user: a, password: a}]}}`)})
	log := makeLog(t, b, false, "g", "h")
	for range 2 {
		err := b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "third"})
		wantError(t, "EnsureGroup", err, backend.ErrFull)
		if err != nil && !strings.Contains(err.Error(), "max_consumers") {
			t.Errorf("the error does not say what to do: %v", err)
		}
	}
	if n := strings.Count(said.String(), "max_consumers"); n != 1 {
		t.Errorf("the limit is logged %d times: %s", n, said.String())
	}
}
