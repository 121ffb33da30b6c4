package manifest_test

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestAnotherProjectsChannelIsPassedOver(t *testing.T) {
	const kafka = "{apiVersion: messaging.knative.dev/v1beta1, kind: KafkaChannel, metadata: {name: k}, spec: {numPartitions: 3}}\n---\n"
	set, err := manifest.Parse("a.yaml", []byte(kafka))
	if err != nil || len(set.Notices) != 1 || !strings.Contains(set.Notices[0].Message, "a KafkaChannel does nothing here") {
		t.Fatalf("got %+v, %v", set, err)
	}
	const subscription = `{apiVersion: messaging.knative.dev/v1, kind: Subscription, metadata: {name: s},
  spec: {channel: {apiVersion: messaging.knative.dev/v1beta1, kind: KafkaChannel, name: k}, subscriber: {ref: {apiVersion: v1, kind: Service, name: absent}}}}`
	set, err = manifest.Parse("a.yaml", []byte(kafka+subscription))
	if err != nil || set.String() != "no flows" || len(set.Notices) != 2 || !strings.Contains(set.Notices[1].Message, "its channel is a KafkaChannel") {
		t.Errorf("a Subscription to it: got %+v, %v", set, err)
	}
	_, err = manifest.Parse("a.yaml", []byte(strings.Replace(subscription, "KafkaChannel", "Chanel", 1)))
	if err == nil || !strings.Contains(err.Error(), `spec.channel.kind: want Channel or SidestepChannel, got "Chanel"`) {
		t.Errorf("a typo: got %v", err)
	}
}
