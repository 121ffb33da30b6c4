package natsbackend

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// ackFive publishes, receives and acks five records of one key. The ack of the record "lost" reaches no consumer until mend is called.
func ackFive(t *testing.T, lost string) (b *Backend, log string, m *member, mend func()) {
	t.Helper()
	b = connectTo(t, Config{URL: "nats://" + brokertest.Start(t).Address})
	log = makeLog(t, b, true, "g")
	m = subscribe(t, b, log, "g", backend.Options{})
	var all []*backend.Delivery
	for _, data := range []string{"1", "2", "3", "4", "5"} {
		noError(t, b.Publish(ctxOf(t), log, &backend.Record{Key: "k", Data: []byte(data)}))
		d := receive(t, m)
		if all = append(all, d); data == lost {
			h, other := d.Token.(*holding), "nobody"
			mend = func() {
				m.mu.Lock()
				defer m.mu.Unlock()
				h.reply, other = other, h.reply
			}
			mend()
		}
	}
	ackAll(t, m, all...)
	return b, log, m, mend
}

func TestAKeyEndsOnItsNewestRecordAfterALostAck(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a redelivery")
	}
	t.Parallel()
	b, log, m, _ := ackFive(t, "2")
	m.end(backend.ErrClosed)
	next := subscribe(t, connectTo(t, Config{URL: b.config.URL}), log, "g", backend.Options{})
	if got := string(receive(t, next).Data) + string(receive(t, next).Data); got != "25" {
		t.Errorf("the next leader got the records %s, want 2 and 5", got)
	}
}

func TestAKeysLastAckWaitsUntilALostAckIsRepeated(t *testing.T) {
	t.Parallel()
	b, log, m, mend := ackFive(t, "2")
	if !m.withholdsAcks() {
		t.Error("the last ack was sent")
	}
	mend()
	await.For(t, "all acks", settled(t, b, log, "g"))
}

func TestCloseSendsWithheldAcks(t *testing.T) {
	t.Parallel()
	b, log, m, _ := ackFive(t, "")
	noError(t, m.Close())
	await.For(t, "all acks", settled(t, b, log, "g"))
}

func TestAClosedConnectionSendsNothingLater(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	noError(t, err)
	defer l.Close()
	accepted := make(chan net.Conn, 1)
	go func() {
		if server, err := l.Accept(); err == nil {
			_, _ = io.WriteString(server, "INFO {}\r\n")
			accepted <- server
		}
	}()
	client, err := (&dialer{config: &Config{}, ctx: t.Context()}).open("tcp", l.Addr().String(), false, time.Minute)
	noError(t, err)
	server := <-accepted
	defer server.Close()
	written := 0
	for n, chunk := 0, make([]byte, 1<<20); err == nil || written == 0; written += n { // fill the kernel's buffers, as the server reads nothing
		noError(t, client.SetWriteDeadline(time.Now().Add(100*time.Millisecond)))
		n, err = client.Conn.Write(chunk)
	}
	noError(t, client.Close())
	if read, _ := io.Copy(io.Discard, server); read == int64(written) {
		t.Errorf("all %d bytes arrived after the connection was closed", read)
	}
}
