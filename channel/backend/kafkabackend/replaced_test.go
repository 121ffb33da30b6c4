package kafkabackend

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// replaceableMachine is the network path to a broker. Once the machine is replaced, the old connections carry nothing.
type replaceableMachine struct {
	replaced atomic.Bool
	lost     atomic.Int32 // requests that were sent on old connections
}

type machineConn struct {
	net.Conn
	machine *replaceableMachine
}

func (m *replaceableMachine) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil || m.replaced.Load() {
		return conn, err
	}
	return machineConn{conn, m}, nil
}

func (c machineConn) Write(request []byte) (int, error) {
	if c.machine.replaced.Load() {
		c.machine.lost.Add(1)
		return len(request), nil
	}
	return c.Conn.Write(request)
}

func (c machineConn) Read(answer []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(answer); err != nil || !c.machine.replaced.Load() {
			return n, err
		}
	}
}

// A process that takes over logs uses connections that were idle, perhaps for minutes. Each dead one would cost a RequestTimeout.
func TestIdleConnectionsToAReplacedBrokerAreNotUsedAgain(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	machine := new(replaceableMachine)
	b := connectTo(t, Config{Brokers: startFake(t, 1).ListenAddrs(), Dial: machine.dial, RequestTimeout: 2 * time.Second})
	logs := []string{makeLog(t, b, false, "g"), makeLog(t, b, false, "g"), makeLog(t, b, false, "g")}
	deliver := func() {
		var all []backend.Subscription
		for _, log := range logs { // each new reader finds the earlier fetches under way, and takes another connection
			s := subscribe(t, b, log, "g", backend.Options{})
			publish(t, b, log, "record")
			must(t, s.Ack(receive(t, s)))
			all = append(all, s)
		}
		for _, s := range all {
			must(t, s.Close())
		}
	}
	deliver()
	time.Sleep(2 * time.Second) // the shorter polls end, and leave their connections idle

	machine.replaced.Store(true)
	await.For(t, "the old connections to time out", func() bool {
		lost := machine.lost.Load()
		time.Sleep(8 * time.Second) // longer than a long poll and its timeout
		return lost > 0 && lost == machine.lost.Load()
	})
	machine.lost.Store(0)
	deliver()
	if n := machine.lost.Load(); n > 0 {
		t.Errorf("%d requests went to the former machine", n)
	}
}
