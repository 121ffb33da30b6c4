package natsbackend

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// The replicas of a consumer can disagree on which records are unacked, so a new leader may skip records that nobody has handled.
// In a side log this can be detected, because subscribers delete each record before they ack it (deletions.go). A record that is
// still stored below the ack floor was therefore skipped. It must be delivered again, and never purged.

// deletesBeforeAck reports whether the subscribers of a log delete its records themselves.
func (b *Backend) deletesBeforeAck(e *entry) bool {
	return e.Of != "" && !backend.IsPartition(e.Name) && b.config.trims()
}

// sideLogAt returns the log with the given subject if its subscribers delete its records themselves, and otherwise nil.
func (b *Backend) sideLogAt(ctx context.Context, subject string) (found *entry, err error) {
	_, err = b.listSideLogs(ctx, func() []string {
		for _, e := range b.side.all {
			if e.subject == subject && b.deletesBeforeAck(&e) {
				found = new(e)
			}
		}
		return nil
	})
	return found, err
}

// rewind makes a side log's consumer start over if it has skipped a record at or below the given ack floor. It reports whether a
// record was skipped. If the server cannot rewind a consumer, the record stays in the log, and the next pass tries again.
func (s *shard) rewind(ctx context.Context, e *entry, floor uint64) (skipped bool, err error) {
	first, err := s.find(ctx, fields{"seq": 1, "next_by_subj": e.subject})
	if err != nil || first.sequence == 0 || first.sequence > floor {
		return false, err
	}
	_, group, _, _ := backend.ParseSideLog(e.Name)
	name := consumer(e.Incarnation, group)
	// Wait for one attempt only: a request that is not permitted gets no answer, and other logs are waiting to be trimmed.
	ctx, cancel := context.WithTimeout(ctx, s.b.config.RequestTimeout/askTries)
	defer cancel()
	if err := s.b.request(ctx, s.api("CONSUMER.RESET")+"."+name, fields{"seq": first.sequence}, nil); err != nil {
		s.b.config.Logger.Error("NATS has skipped waiting events; they are kept, but cannot be delivered: see docs/design/jetstream.md#skipped-events",
			"log", e.Name, "stream", s.b.names.shardStream(s.number), "consumer", name, "sequence", first.sequence, "error", err)
	} else {
		s.b.config.Logger.Warn("NATS has skipped waiting events; they are delivered now", "log", e.Name, "sequence", first.sequence)
	}
	return true, nil
}
