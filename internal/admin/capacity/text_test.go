package capacity

import (
	"strings"
	"testing"
)

func TestAPlanForKafkaCountsTheTopics(t *testing.T) {
	p := Plan{Load: Load{Broker: Kafka, Channels: 2}}
	text := strings.Join(strings.Fields(p.Text()), " ")
	if !strings.Contains(text, "gets 4 topics") || !strings.Contains(text, "up to 16, or 28") {
		t.Error(text)
	}
}
