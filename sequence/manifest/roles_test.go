package manifest_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/testing/roletest"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const (
	bankRef       = "{ref: {apiVersion: v1, kind: Service, name: bank}}"
	stockDelivery = "{retry: 10, backoffPolicy: exponential, backoffDelay: PT0.2S}"
)

func triggerOfBank(ofBroker, more string) string {
	return "{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: b}, spec: {delivery: " + ofBroker + "}}\n---\n" +
		"{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {name: t}, spec: {broker: b, subscriber: " + bankRef + more + "}}"
}

func sequenceWith(spec string) string {
	return "{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: s}, spec: {" + spec + "}}"
}

// withBank reads a file together with the Service bank. It returns the last channel's subscription, and the warnings or errors.
func withBank(t *testing.T, file string, annotations map[string]string) (*flow.Subscription, string) {
	annotations["sidestep.dev/address"] = "http://127.0.0.1:1"
	text, _ := json.Marshal(annotations)
	set, err := manifest.Parse("a.yaml", []byte(file+"\n---\n{apiVersion: v1, kind: Service, metadata: {name: bank, annotations: "+string(text)+"}}"))
	if err != nil {
		return nil, err.Error()
	}
	table, _, err := set.Table(manifest.TableOptions{UID: func(_, _, name string) string { return name }})
	if err != nil {
		t.Fatal(err)
	}
	return table.Channels[len(table.Channels)-1].Subscriptions[0], set.Traps().Error()
}

func TestEachAnnotationHoldsOrWarnsInEachRole(t *testing.T) {
	t.Parallel()
	workflow := func(metadata string) string {
		return "document: {dsl: '1.0.3', namespace: default, name: w, version: '1.0.0', metadata: {" + metadata + "}}\ndo: [a: {set: {a: 1}}]"
	}
	files := map[string]string{
		"step":          sequenceWith("steps: [" + bankRef + "]"),
		"trigger":       triggerOfBank(stockDelivery, ""),
		"target":        workflow("sidestep.dev/targets: {t: " + bankRef + "}"),
		"reply":         sequenceWith("steps: [uri: 'http://a'], reply: " + bankRef),
		"sink":          sequenceWith("steps: [{uri: 'http://a', delivery: {retry: 1, deadLetterSink: " + bankRef + "}}]"),
		"workflow-sink": workflow("sidestep.dev/channel: {delivery: {retry: 1, deadLetterSink: " + bankRef + "}}"),
		"shadow": sequenceWith("steps: [ref: {apiVersion: v1, kind: Service, name: a}]") +
			"\n---\n{apiVersion: v1, kind: Service, metadata: {name: a, annotations: {sidestep.dev/address: 'http://a', sidestep.dev/shadow: bank}}}",
	}
	roletest.EachAnnotation(t, func(annotations map[string]string, check roletest.Cells) {
		for _, role := range roletest.Roles {
			s, told := withBank(t, files[role], annotations)
			if err := check(role, s, told); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestAChosenRetryRepeatsAnUnrepeatableStep_WithAWarningIfInherited(t *testing.T) {
	t.Parallel()
	template := "channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {delivery: " + stockDelivery + "}}"
	for file, warns := range map[string]bool{
		triggerOfBank("{retry: 10}", ""):                           true,
		triggerOfBank(stockDelivery, ", delivery: "+stockDelivery): false,
		sequenceWith(template + ", steps: [" + bankRef + "]"):      true,
	} {
		s, told := withBank(t, file, map[string]string{"sidestep.dev/repeatable": "false"})
		if s == nil || s.StockRetry || s.Policy.Retry != 10 || strings.Contains(told, "inherits a retry") != warns {
			t.Errorf("%s: got %q and %+v", file, told, s)
		}
	}
}
