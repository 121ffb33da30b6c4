package natsbackend

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Browsing the first few records must take the same number of requests however long the log is.
func TestTheFirstRecordsOfALongLogTakeAsFewRequests(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{URL: startListening(t, server.Options{})})
	log := makeLog(t, b, false, "g")
	var asked [2]uint64
	for i, length := range []int{30, 300} {
		side := backend.SideLog(log, "g", fmt.Sprint("dead-letters-", i))
		if err := backend.EnsureSideLog(ctxOf(t), b, side); err != nil {
			t.Fatal(err)
		}
		for range length {
			publish(t, b, side, "x")
		}
		before, shown := requests(t, b), 0
		if err := b.Browse(ctxOf(t), side, backend.Position{}, func(*backend.Delivery) bool {
			shown++
			return shown < 10
		}); err != nil {
			t.Fatal(err)
		}
		asked[i] = requests(t, b) - before
		if shown != 10 {
			t.Errorf("%d records of %d are shown, want 10", shown, length)
		}
	}
	if asked[1] > 2*asked[0] {
		t.Errorf("%d requests for 10 records of 30, and %d of 300", asked[0], asked[1])
	}
}

// Only file storage can be read directly, so an in-memory stream must fall back to requests.
func TestAnEmbeddedStreamInMemoryCanBeBrowsed(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{}), Memory: true})
	side := backend.SideLog(makeLog(t, b, false, "g"), "g", "dead-letters")
	if err := backend.EnsureSideLog(ctxOf(t), b, side); err != nil {
		t.Fatal(err)
	}
	const records = 100
	for range records {
		publish(t, b, side, "x")
	}
	shown := 0
	if err := b.Browse(ctxOf(t), side, backend.Position{}, func(*backend.Delivery) bool { shown++; return true }); err != nil || shown != records {
		t.Errorf("%d of %d records are shown: %v", shown, records, err)
	}
}
