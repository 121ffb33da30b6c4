package natsstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// The client library reads a bucket from any replica. A replica that lags, or is refilling an empty volume, may lack new messages
// and still have deleted ones. So this package asks the stream's leader whether a message exists.

// query selects one message in the bucket's stream: the last message of a subject, or the first at or after a sequence.
type query struct {
	Last string `json:"last_by_subj,omitempty"`
	Next string `json:"next_by_subj,omitempty"`
	From uint64 `json:"seq,omitempty"`
}

// message is a message of the bucket's stream.
type message struct {
	Subject  string    `json:"subject"`
	Sequence uint64    `json:"seq"`
	Data     []byte    `json:"data"`
	Time     time.Time `json:"time"`
	size     int64     // length of the data, even if Data was not fetched
}

// get returns the message that the leader has for a query, or claimcheck.ErrNotFound.
func (s *store) get(ctx context.Context, q query) (*message, error) {
	if err := s.reachable(); err != nil {
		return nil, err
	}
	m, err := s.askLeader(ctx, q)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		if why := s.recreateIfEmptied(ctx); why != nil {
			err = errors.Join(err, why)
		} else {
			m, err = s.askLeader(ctx, q)
		}
	}
	switch {
	case err == nil:
	case errors.Is(err, jetstream.ErrMsgNotFound):
		err = claimcheck.ErrNotFound
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	default:
		return nil, fault(err)
	}
	s.seen.Store(time.Now().UnixNano())
	return m, err
}

// askLeader sends q to the stream's leader. It retries once after a short timeout, because no server answers during an election.
func (s *store) askLeader(ctx context.Context, q query) (m *message, err error) {
	request, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	for _, limit := range []time.Duration{s.timeout / 4, s.timeout - s.timeout/4} {
		if m, err = s.request(ctx, request, limit); !errors.Is(err, context.DeadlineExceeded) {
			break
		}
	}
	return m, err
}

func (s *store) request(ctx context.Context, request []byte, limit time.Duration) (*message, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	reply, err := s.conn.RequestWithContext(ctx, jetstream.DefaultAPIPrefix+"STREAM.MSG.GET."+s.streamName(), request)
	if err != nil {
		return nil, fmt.Errorf("ask %sSTREAM.MSG.GET.%s: %w", jetstream.DefaultAPIPrefix, s.streamName(), err)
	}
	var answer struct {
		Error   *jetstream.APIError `json:"error"`
		Message *message            `json:"message"`
	}
	switch err := json.Unmarshal(reply.Data, &answer); {
	case err != nil:
		return nil, err
	case answer.Error != nil:
		return nil, answer.Error
	case answer.Message == nil:
		return nil, jetstream.ErrInvalidJetStreamResponse
	}
	answer.Message.size = int64(len(answer.Message.Data))
	return answer.Message, nil
}

// leader returns the name of the server that leads the bucket's stream.
func (s *store) leader(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	info, err := s.stream.Info(ctx)
	if err != nil || info.Cluster == nil {
		return "", fault(err)
	}
	return info.Cluster.Leader, nil
}
