package eventing

import (
	"encoding/json"
	"strings"
	"testing"

	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"

	"github.com/sidestep-dev/sidestep/sequence"
)

func TestTheHistoryOfABrokerBecomesThatOfItsChannel(t *testing.T) {
	t.Parallel()
	for annotation, want := range map[string]string{
		"{}":                                     `{"keep":"168h0m0s","data":false}`,
		"{keep: 0s}":                             `{"keep":"0s","data":false}`,
		"{keep: 1h, data: true, labels: [a, b]}": `{"keep":"1h0m0s","data":true,"labels":["a","b"]}`,
		"{keep: soon}":                           "annotation sidestep.dev/history of Broker b: keep: ",
	} {
		b := new(eventingv1.Broker)
		b.Name, b.Annotations = "b", map[string]string{sequence.HistoryAnnotation: annotation}
		h, err := brokerHistory(b)
		got, _ := json.Marshal(h)
		if err != nil {
			got = []byte(err.Error())
		}
		if !strings.HasPrefix(string(got), want) {
			t.Errorf("%s: got %s, want %s", annotation, got, want)
		}
	}
}
