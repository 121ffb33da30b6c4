package kafkabackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/createtopics"
	"github.com/segmentio/kafka-go/protocol/deletetopics"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

const (
	topicResource = 2
	configSet     = 0
	// To block writes to a topic, we set its maximum batch size to one byte. Some brokers do not allow 0.
	maxBatchSetting = "max.message.bytes"
	sealedBytes     = 1
)

type setting struct{ name, value string }

// batchSlack is the room that an encoded batch needs beyond MaxRecordBytes, for Kafka's framing and the length prefixes of long headers.
const batchSlack = 16 << 10

func (b *Backend) largestBatch() int {
	return max(b.config.MaxRecordBytes, transport.MaxBatchBytes) + batchSlack
}

func (b *Backend) logConfig(e *logEntry) []setting {
	largest := b.largestBatch()
	if e.Sealed {
		largest = sealedBytes
	}
	s := append(replicated(b.replicasOf(string(e.Name))), settingsOf(b.rulesOf(string(e.Name)))...)
	if b.config.Settled != SettledKeep {
		s = append(s, setting{"segment.bytes", strconv.Itoa(segmentBytes)})
	}
	return append(s, setting{maxBatchSetting, strconv.Itoa(largest)})
}

func replicated(replicas int) []setting {
	if replicas < 3 {
		return nil
	}
	return []setting{{minInSync, strconv.Itoa(replicas - 1)}}
}

// peersRetention returns the retention of the fleet topic, which carries the messages between processes.
func (b *Backend) peersRetention() time.Duration { return max(10*time.Minute, 10*b.config.AckWait) }

// makeOwnTopics creates Sidestep's two internal topics if they are missing: the catalog, and the "fleet" topic for messages between
// processes.
func (b *Backend) makeOwnTopics(ctx context.Context) error {
	catalog := append(replicated(b.config.Replicas), settingsOf(catalogRules())...)
	catalog = append(catalog,
		setting{"segment.bytes", strconv.Itoa(segmentBytes)},
		setting{"min.cleanable.dirty.ratio", "0.2"},
	)
	fleet := append(replicated(b.config.Replicas), settingsOf(logRules(b.peersRetention()))...)
	fleet = append(fleet,
		setting{"segment.ms", keepFor(b.peersRetention())},
		setting{"segment.bytes", strconv.Itoa(segmentBytes)},
		setting{maxBatchSetting, strconv.Itoa(8 << 20)},
	)
	own := map[string][]setting{b.catalog.reader.Partition.Topic: catalog, b.peers.reader.Partition.Topic: fleet}
	for topic, settings := range own {
		if _, err := b.cluster.Refresh(ctx, topic); err == nil {
			continue
		} else if !errors.Is(err, backend.ErrNotFound) {
			return fmt.Errorf("look for topic %s: %w", topic, err)
		}
		if err := b.makeTopic(ctx, topic, 1, b.config.Replicas, settings); err != nil {
			return fmt.Errorf("make topic %s: %w", topic, err)
		}
	}
	return nil
}

// topicCreation is a pending request to create a topic.
type topicCreation struct {
	topic createtopics.RequestTopic
	err   error
	done  chan struct{}
}

// makeTopic creates a topic unless it exists, and waits until it can be used.
func (b *Backend) makeTopic(ctx context.Context, name string, partitions, replicas int, settings []setting) error {
	t := createtopics.RequestTopic{
		Name: name, NumPartitions: int32(partitions), ReplicationFactor: int16(replicas),
	}
	for _, s := range settings {
		t.Configs = append(t.Configs, createtopics.RequestConfig{Name: s.name, Value: s.value})
	}
	if replicas == 0 {
		t.ReplicationFactor = clusterDefault
	}
	err := b.cluster.Retry(ctx, name, func() error { return b.createTopic(ctx, &t) })
	if errors.Is(err, kafka.InvalidReplicationFactor) && t.ReplicationFactor == clusterDefault {
		// Brokers before Kafka 2.4 require an explicit replication factor.
		t.ReplicationFactor = int16(min(3, b.cluster.Size()))
		err = b.cluster.Retry(ctx, name, func() error { return b.createTopic(ctx, &t) })
	}
	for _, relaxed := range []func([]createtopics.RequestConfig) []createtopics.RequestConfig{
		without("segment.bytes", "segment.ms", "min.cleanable.dirty.ratio", tombstoneAge), without(minInSync), b.notForever, wholeHours,
	} {
		less := relaxed(t.Configs)
		if !refusedSetting(err) || slices.Equal(less, t.Configs) {
			continue
		}
		b.config.Logger.Info("kafka: the service refuses some settings of a topic; asking for fewer", "topic", name, "error", err)
		t.Configs = less
		err = b.cluster.Retry(ctx, name, func() error { return b.createTopic(ctx, &t) })
	}
	if refusedSetting(err) && slices.Contains(t.Configs, createtopics.RequestConfig{Name: retentionTime, Value: unlimited}) {
		err = fmt.Errorf("%w; if the service keeps no records for ever, as Azure Event Hubs, set a retention that it allows, such as 168h", err)
	}
	if err != nil {
		return err
	}
	return b.awaitTopic(ctx, name)
}

// refusedSetting reports whether err means that the Kafka service does not allow one of the topic's settings.
func refusedSetting(err error) bool {
	return errors.Is(err, kafka.InvalidConfiguration) || errors.Is(err, kafka.PolicyViolation)
}

// without returns a filter that removes the named topic settings, so that the Kafka service's defaults apply. Later checks make sure that
// those defaults are safe (raiseMinInSync, retentionChecker).
func without(names ...string) func([]createtopics.RequestConfig) []createtopics.RequestConfig {
	return func(all []createtopics.RequestConfig) []createtopics.RequestConfig {
		return slices.DeleteFunc(slices.Clone(all), func(c createtopics.RequestConfig) bool { return slices.Contains(names, c.Name) })
	}
}

// notForever replaces an unlimited retention with Config.Retention.
func (b *Backend) notForever(all []createtopics.RequestConfig) []createtopics.RequestConfig {
	all = slices.Clone(all)
	if i := slices.Index(all, createtopics.RequestConfig{Name: retentionTime, Value: unlimited}); i >= 0 {
		all[i].Value = keepFor(b.config.Retention)
	}
	return all
}

// wholeHours rounds the retention up, for services that count it in hours.
func wholeHours(all []createtopics.RequestConfig) []createtopics.RequestConfig {
	all = slices.Clone(all)
	for i, c := range all {
		if ms, err := strconv.ParseInt(c.Value, 10, 64); c.Name == retentionTime && err == nil && ms > 0 {
			hour := time.Hour.Milliseconds()
			all[i].Value = strconv.FormatInt((ms+hour-1)/hour*hour, 10)
		}
	}
	return all
}

// createTopic creates a topic. Concurrent calls are batched into one request.
func (b *Backend) createTopic(ctx context.Context, t *createtopics.RequestTopic) error {
	w := &topicCreation{topic: *t, done: make(chan struct{})}
	b.creations.Add(w)
	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
		return transport.ContextError(ctx)
	}
}

func (b *Backend) createTopics(requests []*topicCreation) {
	r := &createtopics.Request{TimeoutMs: int32(b.config.RequestTimeout.Milliseconds())}
	results := make(map[string]error, len(requests))
	for _, w := range requests {
		if _, twice := results[w.topic.Name]; !twice {
			results[w.topic.Name] = fmt.Errorf("not made: %w", backend.ErrUnavailable)
			r.Topics = append(r.Topics, w.topic)
		}
	}
	answer, err := b.cluster.AskController(b.life, r)
	if err == nil {
		a, _ := answer.(*createtopics.Response)
		b.raiseMinInSync(a.Topics)
		for _, t := range a.Topics {
			if results[t.Name] = transport.ErrorOf(t.ErrorCode); kafka.Error(t.ErrorCode) == kafka.TopicAlreadyExists {
				results[t.Name] = nil
			} else if t.ErrorCode != 0 && t.ErrorMessage != "" {
				results[t.Name] = fmt.Errorf("%s: %w", t.ErrorMessage, results[t.Name])
			}
		}
	}
	for _, w := range requests {
		if w.err = err; err == nil {
			w.err = results[w.topic.Name]
		}
		close(w.done)
	}
}

// awaitTopic polls until every partition has a leader that serves requests, which takes seconds if many topics are created at
// once. All callers poll at the same instants, so that thousands of lookups share a few requests and do not overload the broker.
func (b *Backend) awaitTopic(ctx context.Context, name string) error {
	backoff := sleep.Backoff{First: time.Millisecond, Max: time.Second}
	for {
		leaders, err := b.cluster.Refresh(ctx, name)
		if err == nil {
			all := make([]transport.Partition, len(leaders))
			for i := range all {
				all[i] = transport.Partition{Topic: name, Index: int32(i)}
			}
			if _, err = b.cluster.Offsets(ctx, transport.Latest, all...); err == nil {
				return nil
			}
		}
		if !errors.Is(err, backend.ErrNotFound) && !transport.Retriable(err) {
			return err
		}
		pause := backoff.Next()
		select {
		case <-time.After(pause - time.Since(b.since)%pause):
		case <-ctx.Done():
			return errors.Join(err, transport.ContextError(ctx))
		case <-b.life.Done():
			return backend.ErrClosed
		}
	}
}

// deleteTopic deletes a topic, and waits until its leaders no longer accept records for it.
func (b *Backend) deleteTopic(ctx context.Context, name string) error {
	leaders, err := b.cluster.Leaders(ctx, name)
	if err != nil && !errors.Is(err, backend.ErrNotFound) {
		return err
	}
	err = b.cluster.Retry(ctx, name, func() error {
		answer, err := b.cluster.AskController(ctx, &deletetopics.Request{
			TopicNames: []string{name}, TimeoutMs: int32(b.config.RequestTimeout.Milliseconds()),
		})
		if err != nil {
			return err
		}
		a, _ := answer.(*deletetopics.Response)
		for _, t := range a.Responses {
			if err := transport.ErrorOf(t.ErrorCode); err != nil && !errors.Is(err, backend.ErrNotFound) {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return b.cluster.AwaitDeletion(ctx, name, leaders)
}
