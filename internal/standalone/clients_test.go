//go:build !lean

package standalone

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/with/kafka"
	"github.com/sidestep-dev/sidestep/with/otlp"
	"github.com/sidestep-dev/sidestep/with/s3"
)

var linkedClients = Clients{Kafka: kafka.Connect, Buckets: s3.Open, Traces: otlp.Exporter}

func TestAStartWithoutItsBackendNamesTheSetting(t *testing.T) {
	t.Parallel()
	nobody := brokertest.FreeAddress(t)
	for setting, data := range map[string]string{
		"nats.url":      "  backend: nats\n  nats: 'url: nats://" + nobody + "'\n",
		"kafka.brokers": "  backend: kafka\n  kafka: 'brokers: [\"" + nobody + "\"]'\n",
	} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			s.write("flow.yaml", channelYAML+"---\n"+configDataYAML(data))
			if err := s.begin().end(); err == nil || !strings.Contains(err.Error(), setting+" in config-sidestep") {
				t.Errorf("the start ended with: %v", err)
			}
		})
	}
}
