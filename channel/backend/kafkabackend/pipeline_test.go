package kafkabackend

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestPipelinedRecordsAreStoredInOrder(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 1)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs()})
	log, records := makeLog(t, b, true, "g"), make([]string, 500)
	for i := range records {
		records[i] = fmt.Sprintf("%-4000d", i)
	}
	topic, requests := topicNamed(t, b, log), 0
	fakes.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) { // refuses only the third request
		asked := r.(*kmsg.ProduceRequest).Topics[0]
		if asked.Topic != topic {
			return nil, nil, false
		}
		if requests++; requests != 3 {
			return nil, nil, false
		}
		answer, part := r.ResponseKind().(*kmsg.ProduceResponse), kmsg.NewProduceResponseTopicPartition()
		part.Partition, part.ErrorCode = asked.Partitions[0].Partition, kerr.NotLeaderForPartition.Code
		answer.Topics = []kmsg.ProduceResponseTopic{{Topic: topic, Partitions: []kmsg.ProduceResponseTopicPartition{part}}}
		return answer, nil, true
	})
	var last *backend.Turn
	var all sync.WaitGroup
	for _, data := range records {
		sent, signal := context.WithCancel(ctxOf(t))
		ctx, turn := last.Next(backend.Pipelined(ctxOf(t), signal))
		last = turn
		all.Go(func() {
			defer signal()
			err := backend.ErrUnavailable
			for backend.Transient(err) && turn.Await(ctx) == nil && ctx.Err() == nil {
				err = b.Publish(ctx, log, &backend.Record{Key: "k", Data: []byte(data)})
			}
			if turn.End(err); err != nil || sent.Err() == nil {
				t.Errorf("%s was not reported as sent: %v", data, err)
			}
		})
		<-sent.Done()
	}
	all.Wait()
	sub := subscribe(t, b, log, "g", backend.Options{Window: 1, Buffer: 1})
	await.For(t, "unread records", func() bool {
		lag, err := b.Lag(ctxOf(t), log, "g")
		return err == nil && lag.Unread > 0 && lag.Unread < lag.Records
	})
	for _, want := range records {
		if d := receive(t, sub); sub.Ack(d) != nil || string(d.Data) != want {
			t.Fatalf("got %.10s, want %.10s", d.Data, want)
		}
	}
}
