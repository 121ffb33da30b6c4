package natsbackend

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// This file has requests about a shard's stream that the client library makes only after another request, or whose answer it cuts.

type fields map[string]any

// request calls an operation of JetStream's API that may be repeated. A refusal is a *jetstream.APIError.
func (s *shard) request(ctx context.Context, operation string, question fields, answer any) error {
	data, err := json.Marshal(question)
	if err != nil {
		return err
	}
	data, err = ask(ctx, s.b.catalog.requests, s.b.config.RequestTimeout, func(ctx context.Context) ([]byte, error) {
		m, err := s.b.nc.RequestWithContext(ctx, s.api(operation), data)
		if err != nil {
			return nil, err
		}
		return m.Data, refusal(m.Data)
	})
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(data, answer)
}

func (s *shard) api(operation string) string {
	return s.b.config.api() + "." + operation + "." + s.b.names.shardStream(s.number)
}

// refusal returns the error in an answer of the API, or nil.
func refusal(answer []byte) error {
	var a struct{ Error *jetstream.APIError }
	if err := json.Unmarshal(answer, &a); err != nil || a.Error == nil {
		return err
	}
	return a.Error
}

// info returns the stream's state, with the number of records of each subject that matches a filter.
func (s *shard) info(ctx context.Context, filter string) (*jetstream.StreamInfo, error) {
	i := new(jetstream.StreamInfo)
	return i, s.request(ctx, "STREAM.INFO", fields{"subjects_filter": filter}, i)
}

// find returns the message that a question selects, or the zero recordID.
func (s *shard) find(ctx context.Context, question fields) (recordID, error) {
	var a struct {
		Message struct {
			Seq  uint64
			Time time.Time
		}
	}
	err := s.request(ctx, "STREAM.MSG.GET", question, &a)
	if hasCode(err, codeNoMessage) {
		return recordID{}, nil
	}
	return recordID{a.Message.Seq, a.Message.Time.UnixNano()}, err
}

// allConsumers returns the stream's consumers, or an error if the list may lack one. The stream's leader has counted atLeast.
func (s *shard) allConsumers(ctx context.Context, atLeast int) ([]*jetstream.ConsumerInfo, error) {
	var all []*jetstream.ConsumerInfo
	for {
		var page struct {
			Total     int
			Consumers []*jetstream.ConsumerInfo
			Missing   []string
		}
		if err := s.request(ctx, "CONSUMER.LIST", fields{"offset": len(all)}, &page); err != nil {
			return nil, fmt.Errorf("list consumers: %w", err)
		}
		all = append(all, page.Consumers...)
		switch {
		case len(page.Missing) > 0:
			return nil, fmt.Errorf("consumer %s does not answer: %w", page.Missing[0], backend.ErrUnavailable)
		case page.Total < atLeast || len(page.Consumers) == 0 && len(all) < page.Total:
			return nil, fmt.Errorf("the list of consumers is incomplete: %w", backend.ErrUnavailable)
		case len(all) >= page.Total:
			return all, nil
		}
		atLeast = page.Total // a deletion would shift the next page
	}
}
