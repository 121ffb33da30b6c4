package natsstream

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/internal/stream"
)

const (
	// ackWait is how long the messages of a killed reader keep the next reader waiting.
	ackWait       = 10 * time.Second
	maxAckPending = 4096
	// ownerPrefix begins the description of a consumer that a source has created.
	ownerPrefix = stream.SourceKind + " "
)

// consumer is a source's durable consumer on the server.
type consumer struct {
	*connection
	source *stream.Source
}

// state is what the server says about a stream and the source's consumer.
type state struct {
	stream   *jetstream.StreamInfo
	consumer *jetstream.ConsumerInfo
}

func (s state) lag() int64 { return int64(s.consumer.NumPending) + int64(s.consumer.NumAckPending) }

func (s state) leader() string { return cmp.Or(s.consumer.Cluster, new(jetstream.ClusterInfo)).Leader }

// describe returns the stream's part of the state even if the consumer is missing.
func (c *consumer) describe(ctx context.Context) (s state, err error) {
	err = c.call(ctx, func(ctx context.Context) error {
		found, err := c.js.Stream(ctx, c.source.Stream)
		if err != nil {
			return err
		}
		s.stream = found.CachedInfo()
		// Descriptions tell the streams of the NATS backend and of the payload store, whose names are configurable.
		if text := s.stream.Config.Description; strings.HasPrefix(text, "Sidestep: ") || text == "payloads of Sidestep's events" {
			return stream.Problemf(stream.NotAuthorized, "the stream %s holds Sidestep's own data: use another stream", c.source.Stream)
		}
		durable, err := found.Consumer(ctx, c.source.Group())
		if err == nil {
			s.consumer = durable.CachedInfo()
		}
		return err
	})
	return s, err
}

// ensure creates the consumer, or checks the consumer that exists. It changes only a consumer that this source has created.
func (c *consumer) ensure(ctx context.Context) (state, error) {
	name, owner := c.source.Group(), ownerPrefix+c.source.Namespace+"/"+c.source.Name
	s, err := c.describe(ctx)
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		config := jetstream.ConsumerConfig{
			Durable: name, Description: owner, AckPolicy: jetstream.AckExplicitPolicy, AckWait: ackWait, MaxDeliver: -1, MaxAckPending: maxAckPending,
		}
		if limit := s.stream.Config.ConsumerLimits.MaxAckPending; limit > 0 {
			config.MaxAckPending = min(limit, maxAckPending)
		}
		switch {
		case c.source.InitialOffset == stream.Earliest:
		case s.stream.Config.Retention != jetstream.WorkQueuePolicy:
			config.DeliverPolicy = jetstream.DeliverNewPolicy
		case s.stream.State.Msgs > 0:
			return s, stream.Problemf(stream.Unsupported, "the stream %s is a work queue, whose messages cannot be skipped: set initialOffset: earliest", c.source.Stream)
		}
		return c.save(ctx, &config)
	}
	if err != nil {
		return s, err
	}
	switch config := &s.consumer.Config; {
	case config.Description != owner && strings.HasPrefix(config.Description, ownerPrefix):
		return s, stream.Problemf(stream.GroupInUse, "the consumer %s belongs to the %.150s: use another consumerGroup, or clear the consumer's description", name, config.Description)
	case s.consumer.NumWaiting > 0:
		return s, stream.Problemf(stream.GroupInUse, "another program reads from the consumer %s: stop it, or use another consumerGroup", name)
	case config.AckPolicy != jetstream.AckExplicitPolicy || config.MaxDeliver > 0 || config.HeadersOnly || len(config.BackOff) > 0:
		return s, stream.Problemf(stream.Unsupported, "the consumer %s needs explicit acks, unlimited deliveries, whole messages and no backoff: change it, or use another consumerGroup", name)
	case sameSubjects(filters(config), c.source.Subjects):
		return s, nil
	case config.Description != owner:
		return s, stream.Problemf(stream.GroupInUse, "the consumer %s has the filters %q: put the same into nats.subjects, or use another consumerGroup", name, filters(config))
	default:
		return c.save(ctx, config)
	}
}

// save creates or updates the consumer, with the source's subjects as its filters.
func (c *consumer) save(ctx context.Context, config *jetstream.ConsumerConfig) (state, error) {
	if config.FilterSubject, config.FilterSubjects = "", c.source.Subjects; len(c.source.Subjects) == 1 {
		config.FilterSubject, config.FilterSubjects = c.source.Subjects[0], nil // permissions can name a single filter
	}
	err := c.call(ctx, func(ctx context.Context) error {
		_, err := c.js.CreateOrUpdateConsumer(ctx, c.source.Stream, *config)
		return err
	})
	if refusal, ok := errors.AsType[*jetstream.APIError](err); ok && refusal.Code == http.StatusBadRequest {
		err = stream.Problemf(stream.Unsupported, "the server refuses the consumer %s: %.400s", config.Durable, refusal.Description)
	}
	if err != nil {
		return state{}, err
	}
	return c.describe(ctx)
}

func filters(config *jetstream.ConsumerConfig) []string {
	if config.FilterSubject != "" {
		return []string{config.FilterSubject}
	}
	return config.FilterSubjects
}

func sameSubjects(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

func (c *consumer) explain(err error) error {
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound):
		return stream.Problemf(stream.TopicNotFound, "the stream %s does not exist: create it, or correct its name", c.source.Stream)
	case errors.Is(err, jetstream.ErrConsumerNotFound):
		return c.reopen("was deleted")
	case errors.Is(err, jetstream.ErrNotPullConsumer):
		return stream.Problemf(stream.GroupInUse, "the consumer %s pushes to another program: use another consumerGroup", c.source.Group())
	}
	return explain(err)
}

// reopen returns the error for something that the next reader recovers from.
func (c *consumer) reopen(what string) error {
	return stream.Problemf(stream.Connecting, "the consumer %s %.200s: the source connects again", c.source.Group(), what)
}
