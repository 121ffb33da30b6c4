package kafkabackend

import (
	"context"
	"crypto/rand"
	"net"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// meteredConn counts the bytes that it reads.
type meteredConn struct {
	net.Conn
	read *atomic.Int64
}

func (c meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.read.Add(int64(n))
	return n, err
}

// A run that wakes browses the journal once for each of its records. If each such read fetched a megabyte, the reads would fill the
// connections that commits and health checks need too.
func TestBrowsingOneRecordFetchesLittleOfTheLog(t *testing.T) {
	t.Parallel()
	const records, size = 256, 4 << 10
	var read atomic.Int64
	address := sharedBroker(t).Address
	b := connectTo(t, Config{Brokers: []string{address}, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		conn, err := to(address)(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return meteredConn{conn, &read}, nil
	}})
	side := makeSide(t, b, makeLog(t, b, false, "g"), "g", false)
	for range records {
		data := make([]byte, size)
		_, _ = rand.Read(data) // random, so that compression cannot hide a large fetch
		publish(t, b, side, string(data))
	}
	browse := func(most int) (shown int) {
		must(t, b.Browse(ctxOf(t), side, backend.Position{}, func(*backend.Delivery) bool {
			shown++
			return shown < most
		}))
		return shown
	}
	before := read.Load()
	if shown, fetched := browse(1), read.Load()-before; shown != 1 || fetched > records*size/8 {
		t.Errorf("got %d records for %d bytes, want one record for at most an eighth of the log's %d bytes", shown, fetched, records*size)
	}
	if shown := browse(records + 1); shown != records {
		t.Errorf("the whole log has %d records, want %d", shown, records)
	}
}
