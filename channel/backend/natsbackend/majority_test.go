package natsbackend

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func TestAConnectionLeavesANodeWithoutAMajority(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("waits for a node to miss its peers")
	}
	// The node's peers never start.
	alone := runConfigured(t, `listen: ADDRESS, server_name: alone, jetstream: {store_dir: "FOLDER"}
		cluster: {name: c, listen: `+brokertest.FreeAddress(t)+`, routes: ["nats://`+brokertest.FreeAddress(t)+`"]}`)
	log := new(testlog.Buffer)
	nc, err := Dial(Config{URL: "nats://" + alone, Logger: log.Logger()}, "test")
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	// Each reconnect reaches the same node, as it may behind a load balancer. The connection must not begin to count denials anew.
	await.Within(t, time.Minute, "two reconnects", func() bool { return nc.Stats().Reconnects >= 2 })
	if n := strings.Count(log.String(), "has lost the majority"); n != 1 {
		t.Errorf("the connection has found %d times that its node has no majority, want once:\n%s", n, log)
	}
}

func TestThePullRequestOfASilentProcessExpiresSoon(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{URL: "nats://" + runConfigured(t, `listen: ADDRESS, jetstream: {store_dir: "FOLDER"}`)})
	log := makeLog(t, b, false, "g")
	nc, err := b.Dial("listener")
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	requests, err := nc.SubscribeSync(b.next + ">")
	if err != nil || nc.Flush() != nil {
		t.Fatal(err)
	}
	subscribe(t, b, log, "g", backend.Options{})
	var request struct{ Expires time.Duration }
	m, err := requests.NextMsg(testTimeout)
	if err != nil || json.Unmarshal(m.Data, &request) != nil || request.Expires <= 0 || request.Expires > 15*time.Second {
		t.Errorf("it expires after %v, %v", request.Expires, err)
	}
}

func TestMembersBeyondTheLimitOfSubscriptionsGetRecords(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{URL: "nats://" + runConfigured(t, `listen: ADDRESS, max_subscriptions: 12, jetstream: {store_dir: "FOLDER"}`)})
	groups := numbered("g", 12)
	var members []*member
	for _, ordered := range []bool{false, true} {
		log := makeLog(t, b, ordered, groups...)
		publish(t, b, log, "1", "2")
		for _, g := range groups {
			members = append(members, subscribe(t, b, log, g, backend.Options{}))
		}
	}
	for _, m := range members {
		first, second := receive(t, m), receive(t, m)
		if ackAll(t, m, first, second); m.order != nil && string(first.Data) != "1" {
			t.Errorf("group %s got %s first", m.group, first.Data)
		}
		await.For(t, "the acks", settled(t, b, m.entry.Name, m.group))
	}
}
