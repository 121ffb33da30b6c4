package manifest

import (
	"strings"
	"testing"
)

func TestMistakesInHistoryAndLabels(t *testing.T) {
	t.Parallel()
	workflow := func(metadata string) string {
		return workflowHeader + "  metadata: {" + metadata + "}\ndo: [a: {wait: PT1S}]"
	}
	broker := func(annotation string) string {
		return "{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: b, annotations: {sidestep.dev/history: '" + annotation + "'}}}"
	}
	for _, tt := range [][2]string{
		{workflow("sidestep.dev/labels: {a: 1, b: 1, c: 1, d: 1, e: 1, f: 1, g: 1, h: 1, i: 1}"), "has 9 labels, want 8 at most"},
		{workflow("sidestep.dev/labels: {a=b: 1}"), "want a name of"},
		{workflow("sidestep.dev/labels: {a: [1]}"), "want an expression"},
		{workflow("sidestep.dev/labels: {a: '${ $secrets.x }'}"), "$secrets"},
		{workflow("sidestep.dev/channel: {history: {labels: [subject]}}"), "names its labels with sidestep.dev/labels"},
		{broker("168h"), "such as '{keep: 168h, data: false}'"},
		{broker("{kep: 1h}"), "did you mean keep"},
		{broker("{labels: [Tenant]}"), "small letters and digits"},
	} {
		if _, err := Parse("f", []byte(tt[0])); err == nil || !strings.Contains(err.Error(), tt[1]) {
			t.Errorf("%s\n got %v\nwant %s", tt[0], err, tt[1])
		}
	}
}
