package kafkabackend

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/describeconfigs"
	"github.com/segmentio/kafka-go/protocol/incrementalalterconfigs"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// Seal implements backend.Admin. It sets the topic's max.message.bytes so low that the brokers reject every record. It updates
// the catalog first, because rejected publishers look there for the reason.
func (b *Backend) Seal(ctx context.Context, log string) error {
	what := fmt.Sprintf("seal log %q", log)
	if err := b.check(ctx); err != nil {
		return failure(what, err)
	}
	return failure(what, b.seal(ctx, log))
}

func (b *Backend) seal(ctx context.Context, log string) error {
	e, err := b.catalog.find(ctx, log)
	if err != nil {
		return err
	}
	if !e.Made {
		if e, err = b.makeLog(ctx, e); err != nil {
			return err
		}
	}
	if !e.Sealed || e.Fence != "" {
		sealed := *e
		sealed.StaysSealed = e.Fence != ""
		sealed.Sealed, sealed.Birth, sealed.By = true, &e.birth, b.id
		if err := b.catalog.write(ctx, sealed.key(), &sealed); err != nil {
			return err
		}
	}
	if err := b.refuse(ctx, e.Topic); err != nil {
		return err
	}
	return b.awaitRefusal(ctx, e)
}

// refuse changes a topic so that its leaders refuse all records.
func (b *Backend) refuse(ctx context.Context, topic string) error {
	return b.limitBatches(ctx, topic, sealedBytes)
}

// admit restores a sealed topic's normal size limit, so that it accepts records again.
func (b *Backend) admit(ctx context.Context, topic string) error {
	return b.limitBatches(ctx, topic, b.largestBatch())
}

func (b *Backend) limitBatches(ctx context.Context, topic string, bytes int) error {
	return b.alter(ctx, &incrementalalterconfigs.Request{
		Resources: []incrementalalterconfigs.RequestResource{{
			ResourceType: topicResource, ResourceName: topic,
			Configs: []incrementalalterconfigs.RequestConfig{{Name: maxBatchSetting, ConfigOperation: configSet, Value: strconv.Itoa(bytes)}},
		}},
	})
}

// awaitRefusal waits until each partition's leader rejects records. It probes with a batch that has a bad checksum, and therefore
// can never be stored. The error means:
//
//	too large   the setting has reached the leader
//	corrupt     inconclusive: the setting has not arrived, or the broker verifies checksums before sizes, as
//	            Redpanda does. So the leader is queried for the setting that it applies to batches.
func (b *Backend) awaitRefusal(ctx context.Context, l *logEntry) error {
	all, err := b.partitionsOf(ctx, l)
	if err != nil {
		return err
	}
	probe := transport.BeginBatch(nil)
	probe = transport.AppendRecord(probe, 0, nil, []byte("a probe that no broker stores"))
	transport.EndBatch(probe, 0, 1, time.Now().UnixMilli())
	transport.SpoilChecksum(probe)
	for _, p := range all {
		if err := b.awaitRefusalOf(ctx, p, probe); err != nil {
			return err
		}
	}
	return nil
}

// inForceFor is how long to wait after a broker reports a topic's new size limit. Redpanda applies a setting core by core, so it may
// report the limit before all cores enforce it.
const inForceFor = time.Second

func (b *Backend) awaitRefusalOf(ctx context.Context, p transport.Partition, probe []byte) error {
	var since time.Time
	backoff := sleep.Backoff{First: time.Millisecond, Max: 100 * time.Millisecond}
	for {
		_, _, err := b.cluster.ProduceBatch(ctx, p, probe)
		if errors.Is(err, backend.ErrTooLarge) {
			return nil
		}
		if !errors.Is(err, kafka.InvalidMessage) {
			return failure("ask whether a partition is sealed", probeError(err))
		}
		if !b.leaderSeals(ctx, p) {
			since = time.Time{}
		} else if since.IsZero() {
			since = time.Now()
		} else if time.Since(since) > inForceFor {
			return nil
		}
		if !backoff.Wait(ctx) {
			return transport.ContextError(ctx)
		}
	}
}

// leaderSeals reports whether a partition's leader has the tiny max.message.bytes that we set to block writes.
func (b *Backend) leaderSeals(ctx context.Context, p transport.Partition) bool {
	leader, err := b.cluster.Leader(ctx, p)
	if err != nil {
		return false
	}
	answer, err := leader.Call(ctx, &describeconfigs.Request{Resources: []describeconfigs.RequestResource{
		{ResourceType: topicResource, ResourceName: p.Topic, ConfigNames: []string{maxBatchSetting}},
	}})
	if err != nil {
		return false
	}
	has, err := configs(answer)
	if err != nil {
		return false
	}
	most, err := strconv.Atoi(has[p.Topic][maxBatchSetting])
	return err == nil && most < transport.BatchHeaderBytes
}

// probeError returns err, or an error of its own if err is nil. We test whether a topic blocks writes by sending a batch with a wrong
// checksum, so a broker should never accept that batch.
func probeError(err error) error {
	if err == nil {
		return fmt.Errorf("a batch with a wrong checksum was taken: %w", backend.ErrUnavailable)
	}
	return err
}
