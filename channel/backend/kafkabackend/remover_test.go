package kafkabackend

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

func TestALogIsRemovedByALoginThatMayNotChangeTopics(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 1)
	config := Config{Brokers: fakes.ListenAddrs(), Prefix: newPrefix()}
	b, other := connectTo(t, config), connectTo(t, config)
	log := makeLog(t, b, false, "g")
	publish(t, other, log, "1")
	fakes.ControlKey(int16(kmsg.IncrementalAlterConfigs), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fakes.KeepControl()
		answer := r.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
		a := kmsg.NewIncrementalAlterConfigsResponseResource()
		a.ErrorCode = kerr.TopicAuthorizationFailed.Code
		answer.Resources = append(answer.Resources, a)
		return answer, nil, true
	})
	gone, err := b.DeleteIf(ctxOf(t), log, func([]string) (bool, error) {
		must(t, other.catalog.reader.Sync(ctxOf(t)))
		wantError(t, "Publish", other.Publish(ctxOf(t), log, &backend.Record{}), backend.ErrSealed)
		return true, nil
	})
	if err != nil || !gone {
		t.Errorf("the log is gone: %t, %v", gone, err)
	}
}

// A crash during DeleteIf can leave a topic sealed although the catalog says that the log is open. Publish must unseal the topic.
// If Publish returned ErrTooLarge instead, the event would become a dead letter.
func TestATopicThatAFenceHasLeftSealedTakesRecordsAgain(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Brokers: startFake(t, 1).ListenAddrs()})
	log := makeLog(t, b, false, "g")
	_, err := b.DeleteIf(ctxOf(t), log, func([]string) (bool, error) { return false, nil })
	must(t, err)
	must(t, b.refuse(ctxOf(t), topicNamed(t, b, log)))
	wantError(t, "Publish", b.Publish(ctxOf(t), log, &backend.Record{}), backend.ErrUnavailable)
	publish(t, b, log, "1")
}
