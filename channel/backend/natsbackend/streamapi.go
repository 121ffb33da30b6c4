package natsbackend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file calls the JetStream API directly where the client library would need an extra request or drop part of the response.

type fields map[string]any

// request calls an idempotent JetStream API operation on the shard's stream. API errors are returned as *jetstream.APIError.
func (s *shard) request(ctx context.Context, operation string, question fields, answer any) error {
	return s.b.request(ctx, s.api(operation), question, answer)
}

func (b *Backend) request(ctx context.Context, subject string, question fields, answer any) error {
	data, err := json.Marshal(question)
	if err != nil {
		return err
	}
	data, err = ask(ctx, b.catalog.requests, b.config.RequestTimeout, func(ctx context.Context) ([]byte, error) {
		m, err := b.nc.RequestWithContext(ctx, subject, data)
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

// refusal returns the error contained in a JetStream API response, or nil.
func refusal(answer []byte) error {
	var a struct{ Error *jetstream.APIError }
	if err := json.Unmarshal(answer, &a); err != nil || a.Error == nil {
		return err
	}
	return a.Error
}

// info returns the stream's state, with the number of records of each subject that matches a filter.
func (s *shard) info(ctx context.Context, filter string) (*jetstream.StreamInfo, error) {
	return s.b.streamInfo(ctx, s.b.names.shardStream(s.number), filter)
}

func (b *Backend) streamInfo(ctx context.Context, stream, filter string) (*jetstream.StreamInfo, error) {
	i := new(jetstream.StreamInfo)
	return i, b.request(ctx, b.config.api()+".STREAM.INFO."+stream, fields{"subjects_filter": filter}, i)
}

// find returns the ID of the message that matches a STREAM.MSG.GET query, or the zero recordID if there is none.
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

var errIncompleteList = fmt.Errorf("the list of consumers is incomplete: %w", backend.ErrUnavailable)

// allConsumers returns the stream's consumers. It starts again if a consumer is deleted during the listing.
func (s *shard) allConsumers(ctx context.Context) ([]*jetstream.ConsumerInfo, error) {
	for deadline := time.Now().Add(s.b.config.RequestTimeout); ; {
		all, err := s.listConsumers(ctx, 0)
		if !errors.Is(err, errIncompleteList) || time.Now().After(deadline) || !sleep.For(ctx, shardPoll) {
			return all, err
		}
	}
}

// listConsumers lists the stream's consumers once. It fails if the list may be incomplete, as when it has fewer than atLeast entries.
func (s *shard) listConsumers(ctx context.Context, atLeast int) ([]*jetstream.ConsumerInfo, error) {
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
			return nil, errIncompleteList
		case len(all) >= page.Total:
			return all, nil
		}
		atLeast = page.Total // fail if the total shrinks: a deletion shifts the pages, so we could skip a consumer
	}
}
