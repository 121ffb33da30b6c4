package manifest

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func TestAScheduleChoosesEventsByPatternsAndABadOneIsNoticed(t *testing.T) {
	t.Parallel()
	set, err := Parse("f", []byte(`{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: b, namespace: a}}
---
document: {dsl: 1.0.3, namespace: a, name: a, version: '1', metadata: {sidestep.dev/broker: b}}
schedule: {on: {any: [with: {type: 'order\..*'}, with: {type: a.b}, with: {type: '*.paid'}]}}
do: [a: {set: '1'}]`))
	if err != nil {
		t.Fatal(err)
	}
	for eventType, want := range map[string]bool{"order.sent": true, "my.order.sent": false, "a.b": true, "a-b": false, "*.paid": true, "x.paid": false} {
		if set.triggers[0].filter.Match(&event.Event{Type: eventType}) != want {
			t.Errorf("%s: want it to start a run: %t", eventType, want)
		}
	}
	if want := "any[2].with.type: matches only itself"; len(set.Notices) != 1 || !strings.Contains(set.Notices.Error(), want) {
		t.Errorf("got the notices %v, want %s", set.Notices, want)
	}
}
