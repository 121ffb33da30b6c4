package manifest

import (
	"errors"
	"reflect"
	"strings"
	"testing"
)

// workflowObject returns a SidestepWorkflow in YAML. The definition starts on line 6.
func workflowObject(definition string) string {
	return "apiVersion: messaging.sidestep.dev/v1alpha1\nkind: SidestepWorkflow\nmetadata: {name: buy, namespace: test}\nspec:\n  definition: |\n    " +
		strings.ReplaceAll(definition, "\n", "\n    ") + "\n"
}

func TestAWorkflowObjectIsItsFileUnderItsOwnName(t *testing.T) {
	t.Parallel()
	const caller = `---
document: {dsl: 1.0.3, namespace: test, name: caller, version: '1', metadata: {
  sidestep.dev/targets: {t: {ref: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepWorkflow, name: buy}}}}}
do: [a: {call: event, with: {target: t, event: {type: t}}}]
---
{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: b, namespace: test}}
---
{apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {workflow: {}}, metadata: {name: buy, namespace: test,
  ownerReferences: [{apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepWorkflow, name: buy, controller: true}]}}
`
	set, err := Parse("f", []byte(workflowObject(workflowHeader+"  metadata: {sidestep.dev/broker: b}\nschedule: {on: {any: []}}\ndo: [a: {wait: PT1S}]")+caller))
	if err != nil {
		t.Fatal(err)
	}
	table, _, err := set.Table(TableOptions{UID: func(kind, _, name string) string { return kind + name }})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, c := range table.Channels {
		if got = append(got, c.LogName()); c.IsWorkflow() {
			got = append(got, c.Subscriptions[0].Workflow.Broker+c.Subscriptions[0].Workflow.Targets["t"].Channel)
		}
	}
	if want := "test/b-kn-broker, test/buy, test/b-kn-broker, test/buy-schedule-kn-trigger, test/caller, test/buy"; strings.Join(got, ", ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestMistakesInAWorkflowObjectNameTheirLinesInFilesAndOnClusters(t *testing.T) {
	t.Parallel()
	for definition, want := range map[string][2]string{
		workflowHeader + "do:\n- a: {wait: PT1S, then: b}":                                   {"f:12: do[0].a.then: there is no", "spec.definition:7: do[0].a.then: there is no"},
		workflowHeader + "do:\n- a:\n    set: ${ {a: 1} }":                                   {"f:13: spec.definition: is not YAML", "spec.definition:8: is not YAML"},
		workflowHeader + "  metadata: {sidestep.dev/reply: {uri: x}}\ndo: [a: {wait: PT1S}]": {"f:11: document.metadata.sidestep.dev/reply.uri: bad URL", "spec.definition:6: "},
		"# nothing":         {"f:5: spec.definition: want the text of a workflow", "spec.definition:1: want the text of a workflow"},
		"kind: Broker":      {"want the text of a workflow", "want the text of a workflow"},
		"do: []\n---\na: b": {"got several", "got several"},
	} {
		_, inFile := Parse("f", []byte(workflowObject(definition)))
		_, onCluster := ParseWorkflow("test", "buy", definition)
		for i, err := range []error{inFile, onCluster} {
			if err == nil || !strings.Contains(err.Error(), want[i]) || strings.Contains(err.Error(), "\n") {
				t.Errorf("%s\n got %v\nwant %s", definition, err, want[i])
			}
		}
	}
}

func TestAClusterResolvesTheReferencesOfAWorkflow(t *testing.T) {
	t.Parallel()
	w, err := ParseWorkflow("test", "buy", workflowHeader+`  metadata:
    sidestep.dev/broker: news
    sidestep.dev/targets:
      job: {ref: {apiVersion: sinks.knative.dev/v1alpha1, kind: JobSink, name: print}}
schedule: {on: {one: {with: {type: t}}}}
do:
- a: {set: {x: 'a ${ .b }'}}
- b: {listen: {to: {one: {with: {type: u}}}}}
- c: {run: {workflow: {namespace: shop, name: refund, version: '1'}}}`)
	if err != nil {
		t.Fatal(err)
	}
	if want := []WorkflowTrigger{{Name: "buy-schedule", Filters: []map[string]string{{"type": "t"}}}}; w.Broker != "news" ||
		!reflect.DeepEqual(w.Triggers, want) || w.Targets["job"].Ref.Namespace != "test" || len(w.Notices) != 1 ||
		len(w.Listens) != 1 || w.Targets["refund"].Ref.Namespace != "test" {
		t.Errorf("got %+v", w)
	}
	why := errors.New("is missing")
	got := Problems{w.ProblemAt(nil, why), w.ProblemAt(w.Targets["job"], why)}.Error()
	if want := "spec.definition:7: document.metadata.sidestep.dev/broker: is missing\n" +
		"spec.definition:9: document.metadata.sidestep.dev/targets.job: is missing"; got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
}
