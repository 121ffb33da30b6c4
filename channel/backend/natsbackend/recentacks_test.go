package natsbackend

import (
	"errors"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestAnOrderedLogRemembersAnAckUntilTheServerHasProcessedIt(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{})})
	log := makeLog(t, b, true, "g")
	m := subscribe(t, b, log, "g", backend.Options{})
	// age lets the acks grow older by more than AckWait, and returns how many are still remembered.
	age := func() int {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.forgetAcks(m.turned.Add(2 * b.config.AckWait))
		return m.recentAcks.len()
	}
	idle := func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.asking || len(m.held) > 0 {
			return errors.New("an ack or a query is under way")
		}
		return nil
	}
	publish(t, b, log, "1", "2")
	first, second := receive(t, m), receive(t, m)
	m.mu.Lock()
	h := first.Token.(*holding)
	reply := h.reply
	h.reply = "nobody"
	m.mu.Unlock()
	ackAll(t, m, first, second)
	for range 4 {
		await.For(t, "the member", idle)
		age()
	}

	_, err := b.nc.RequestWithContext(ctxOf(t), reply, nak) // the server redelivers, as it would after AckWait
	noError(t, err)
	publish(t, b, log, "3")
	next := receive(t, m)
	if string(next.Data) != "3" {
		t.Fatalf("record %s came after 1 and 2", next.Data)
	}
	ackAll(t, m, next)
	await.For(t, "the processed acks to be forgotten", func() error {
		if age() > 0 {
			return errors.New("some are remembered")
		}
		return nil
	})
}
