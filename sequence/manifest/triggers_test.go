package manifest_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestAllAttributesOfAFilterMustMatch(t *testing.T) {
	for filter, want := range map[string][]string{
		"exact: {type: order.paid, subject: shoes}":    {"both"},
		"prefix: {type: order., subject: s}":           {"both"},
		"suffix: {type: .paid, subject: oes}":          {"both"},
		"not: {exact: {type: order.paid, subject: x}}": {"both", "one", "neither"},
	} {
		set, err := manifest.Parse("a.yaml", []byte(`
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: default}
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: t}
spec:
  subscriber: {uri: http://x.example}
  filters: [{`+filter+`}]`))
		if err != nil {
			t.Errorf("%s: %v", filter, err)
			continue
		}
		table, _, err := set.Table(manifest.TableOptions{UID: uid})
		if err != nil {
			t.Fatal(err)
		}
		trigger := table.Channels[slices.IndexFunc(table.Channels, func(c *flow.Channel) bool { return c.Trigger != nil })].Trigger
		var got []string
		for _, e := range []*event.Event{
			{ID: "both", Type: "order.paid", Attributes: []event.Attribute{{Name: "subject", Value: "shoes"}}},
			{ID: "one", Type: "order.paid", Attributes: []event.Attribute{{Name: "subject", Value: "boots"}}},
			{ID: "neither", Type: "order.sent"},
		} {
			if trigger.Filter.Match(e) {
				got = append(got, e.ID)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s wants %v, not %v", filter, got, want)
		}
	}
}

func TestAFilterThatNeverMatchesIsNamed(t *testing.T) {
	for filter, want := range map[string]string{
		"filter: {attributes: {correlationId: a}}": `a.yaml:11: spec.filter: no event can match a part of the filter: attributes: no event has an attribute "correlationId"`,
		"filters: [{cesql: 'IS_NEW(source)'}]":     "there is no function IS_NEW",
		"filters: [{cesql: 'EXISTS source'}]":      "",
	} {
		set, err := manifest.Parse("a.yaml", []byte(`
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: default}
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: t}
spec:
  subscriber: {uri: http://x.example}
  `+filter))
		if err != nil {
			t.Fatal(err)
		}
		if (want != "") != (len(set.NeverMatch) == 1) || want != "" && !strings.Contains(set.NeverMatch.Error(), want) {
			t.Errorf("%s: got %v", filter, set.NeverMatch)
		}
	}
}
