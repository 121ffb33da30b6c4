package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// JetStream reports the bytes per stream and the records per log, but not the bytes per log. We therefore divide a stream's bytes
// among namespaces by record count and sampled record size. A stream with records of only one namespace needs no sampling.

// delivered is a fake namespace for the logs that keep already delivered events, so that they count against nobody's quota.
const delivered = "//"

// samples is how many records of a log are read to estimate its mean record size.
const samples = 4

// sampled holds a log's record count and mean record size at the time of sampling.
type sampled struct{ records, size uint64 }

// usage accumulates the bytes stored by each namespace.
type usage struct {
	*Backend

	uses  map[string]int64   // bytes, by namespace; 0 if its logs are empty
	sizes map[string]sampled // by the log's subject
}

// usageByNamespace estimates the bytes stored by each namespace. It returns nil if the total does not exceed limit.
func (b *Backend) usageByNamespace(limit int64) (map[string]int64, error) {
	var held []jetstream.Stream
	var all int64
	for i := range b.names.streams {
		stream, err := ask(b.ctx, b.catalog.requests, b.config.RequestTimeout, func(ctx context.Context) (jetstream.Stream, error) {
			return b.js.Stream(ctx, b.names.shardStream(i))
		})
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			continue
		}
		if err != nil {
			return nil, adminError("see what a stream holds", err)
		}
		if state := &stream.CachedInfo().State; state.Msgs > 0 {
			held, all = append(held, stream), all+int64(state.Bytes)
		}
	}
	if all <= limit {
		return nil, nil
	}
	if err := b.readOwners(); err != nil {
		return nil, fmt.Errorf("see whose logs there are: %w", err)
	}
	s := usage{Backend: b, uses: make(map[string]int64), sizes: make(map[string]sampled)}
	for _, namespace := range b.quota.owners.of {
		s.uses[namespace] = 0
	}
	for _, stream := range held {
		if err := s.divide(stream); err != nil {
			return nil, adminError("see what logs keep", err)
		}
	}
	b.quota.sizes = s.sizes
	delete(s.uses, delivered)
	return s.uses, nil
}

// divide estimates how many of a stream's bytes belong to each namespace, and adds them to s.uses.
func (s *usage) divide(stream jetstream.Stream) error {
	info, err := ask(s.ctx, s.catalog.requests, s.config.RequestTimeout, func(ctx context.Context) (*jetstream.StreamInfo, error) {
		return stream.Info(ctx, jetstream.WithSubjectFilter(s.names.logSubject(">")))
	})
	if err != nil {
		return err
	}
	logs := make(map[string][]string) // log subjects, keyed by namespace
	for subject := range info.State.Subjects {
		if namespace := s.quota.owners.of[subject]; namespace != "" { // skip logs without a namespace, which are being deleted
			logs[namespace] = append(logs[namespace], subject)
		}
	}
	parts, all := make(map[string]float64), 0.0
	for namespace, subjects := range logs {
		if len(logs) == 1 {
			s.uses[namespace] += int64(info.State.Bytes)
			return nil
		}
		for _, subject := range subjects {
			size, err := s.sizeOf(stream, &info.State, subject)
			if err != nil {
				return err
			}
			parts[namespace] += float64(info.State.Subjects[subject]) * float64(size)
		}
		all += parts[namespace]
	}
	for namespace, part := range parts {
		s.uses[namespace] += int64(float64(info.State.Bytes) * part / max(all, 1))
	}
	return nil
}

// sizeOf estimates the mean size of a log's records. It samples again when the record count has doubled or halved.
func (s *usage) sizeOf(stream jetstream.Stream, state *jetstream.StreamState, subject string) (uint64, error) {
	n, known := state.Subjects[subject], s.quota.sizes[subject]
	if known.size == 0 || n > 2*known.records || 2*n < known.records {
		known = sampled{records: n}
		var found uint64
		for i := range uint64(samples) {
			m, err := ask(s.ctx, s.catalog.requests, s.config.RequestTimeout, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
				return stream.GetMsg(ctx, state.FirstSeq+(state.LastSeq-state.FirstSeq)/samples*i, jetstream.WithGetMsgSubject(subject))
			})
			if errors.Is(err, jetstream.ErrMsgNotFound) {
				break // the log has no record at or after this sequence
			}
			if err != nil {
				return 0, err
			}
			known.size, found = known.size+storedSize(m), found+1
		}
		known.size /= max(found, 1)
	}
	s.sizes[subject] = known
	return known.size, nil
}

// storedSize estimates a record's size in the server's files.
func storedSize(m *jetstream.RawStreamMsg) uint64 {
	const frame = 46 // lengths, sequence, time, checksum, and the line that begins headers
	size := frame + len(m.Subject) + len(m.Data)
	for name, values := range m.Header {
		for _, v := range values {
			size += len(name) + len(v) + 4
		}
	}
	return uint64(size)
}

// owners maps log subjects to their namespaces. It is built incrementally from the catalog.
type owners struct {
	of          map[string]string
	logs, sides uint64    // the last catalog revisions read, for main logs and for side logs
	read        time.Time // when the cache was last reset
}

// readOwners updates the cache of which namespace owns each log. It reads only the logs created or deleted since its last call.
func (b *Backend) readOwners() error {
	o := &b.quota.owners
	// Rebuild the cache from time to time. The catalog remembers a deleted log only for a limited time (forgetAfter), so reading just the
	// newer entries could miss a deletion.
	if time.Since(o.read) > forgetAfter/2 {
		*o = owners{of: make(map[string]string), read: time.Now()}
	}
	for _, from := range []struct {
		subject string
		seen    *uint64
	}{{b.names.logEntries(), &o.logs}, {b.names.sideEntries(), &o.sides}} {
		err := b.catalog.since(b.ctx, from.subject, *from.seen, func(e entry) error {
			if e.State == deleted {
				delete(o.of, e.subject)
			} else if o.of[e.subject], _, _ = strings.Cut(e.Name, "/"); backend.IsRetained(e.Name) {
				o.of[e.subject] = delivered
			}
			*from.seen = e.revision
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
