package natsbackend

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// deposedLeader simulates a former leader with stale data: its first read of subject finds no message.
type deposedLeader struct {
	jetstream.Stream
	subject  string
	answered atomic.Bool
}

func (s *deposedLeader) GetLastMsgForSubject(ctx context.Context, subject string) (*jetstream.RawStreamMsg, error) {
	if subject == s.subject && !s.answered.Swap(true) {
		return nil, jetstream.ErrMsgNotFound
	}
	return s.Stream.GetLastMsgForSubject(ctx, subject)
}

func TestLag_DoesNotTrustADeposedLeaderAboutWaitingEvents(t *testing.T) {
	t.Parallel()
	config := oneStream(brokertest.StartCluster(t))
	b := connectTo(t, config)
	side := backend.SideLog(makeLog(t, b, true, "g"), "g", "dead-letters")
	await.For(t, "proof that the log is missing", func() bool { return b.isProvenEmpty(ctxOf(t), side) })
	await.For(t, "the side log", func() error { return backend.EnsureSideLog(ctxOf(t), b, side) })
	await.For(t, "proof that the log is empty", func() bool { return b.isProvenEmpty(ctxOf(t), side) })
	if publish(t, b, side, "waiting"); b.isProvenEmpty(ctxOf(t), side) {
		t.Error("a log with a record counts as empty")
	}
	next := connectIdle(t, config)
	next.catalog.stream = &deposedLeader{Stream: next.catalog.stream, subject: next.names.logEntry(side)}
	var lag backend.Lag
	await.Through(t, backend.ErrUnavailable, "the lag", func() (err error) {
		lag, err = next.Lag(backend.ConfirmEmptySideLogs(ctxOf(t)), side, "g")
		return err
	})
	if lag.Records == 0 {
		t.Error("the waiting record is not counted")
	}
}
