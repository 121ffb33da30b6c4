package manifest

import (
	"strings"
	"testing"
)

const workflowHeader = "document:\n  dsl: 1.0.3\n  namespace: shop\n  name: Order\n  version: 1.0.0\n"

func TestMistakesInWorkflowsNameTheirLines(t *testing.T) {
	t.Parallel()
	const waits = "do: [a: {wait: PT1S}]\n"
	for text, want := range map[string]string{
		"do:\n- a: {wait: PT1S, then: b}":                                            `f:7: do[0].a.then: there is no task "b"`,
		"do:\n- a:\n    set: ${ {a: 1} }":                                            `f:8: is not YAML: the expression has a colon in it`,
		"do:\n- a: {call: event, with: {target: t, event: {type: t}}}":               `f:7: do[0].a.with.target: no target "t" is declared`,
		"  metadata: {sidestep.dev/brokr: b}\n" + waits:                              `did you mean sidestep.dev/broker?`,
		"  metadata: {sidestep.dev/broker: b}\n" + waits:                             `f:6: document.metadata.sidestep.dev/broker: no Broker "b" in namespace "shop"`,
		"  metadata: {sidestep.dev/allow-hosts: ['http://a']}\n" + waits:             `want a host such as`,
		"  metadata: {sidestep.dev/channel: {ordering: PerKey}}\n" + waits:           `is not supported for a workflow`,
		waits + "---\n" + workflowHeader + waits:                                     `f:11: document.name: Workflow "order" in namespace "shop" is declared twice; first at f:4`,
		waits + "---\n" + strings.Replace(workflowHeader, "Order", "a b", 1) + waits: `"a b" is not a valid name`,
	} {
		if _, err := Parse("f", []byte(workflowHeader+text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s\n got %v\nwant %s", text, err, want)
		}
	}
}

func TestAWorkflowLoadsAsEditorsSaveItAndWarnsWithoutABroker(t *testing.T) {
	t.Parallel()
	text := workflowHeader + "schedule: {on: {any: []}}\ndo: [a: {emit: {event: {with: {type: t}}}}]\n"
	for _, saved := range []string{text, "\ufeff" + strings.ReplaceAll(text, "\n", "  \r\n"), "---\n" + text + "---\n# the end"} {
		set, err := Parse("f", []byte(saved))
		if err != nil {
			t.Fatalf("%q: %v", saved, err)
		}
		if set.String() != "1 workflow" || strings.Count(set.Notices.Error(), "name a Broker") != 2 {
			t.Errorf("%q: got %s with the notices %v", saved, set, set.Notices)
		}
	}
}

func TestAWorkflowInJSONMayHaveAllEscapes(t *testing.T) {
	t.Parallel()
	set, err := Parse("f", []byte(`{"document": {"dsl": "1.0.3", "namespace": "a", "name": "a", "version": "1"},
		"do": [{"a": {"set": {"x": "a\/b \\/ \ud83d\ude00 \u00e9 \" ${ .name }!"}}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	if want := `"a/b \\/ 😀 é \" ${ .name }!"`; !strings.Contains(set.workflows[0].Text, want) {
		t.Errorf("got %s, want %s in it", set.workflows[0].Text, want)
	}
	if want := "f:2: do[0].a.set.x: is taken as it is"; len(set.Notices) != 1 || !strings.Contains(set.Notices.Error(), want) {
		t.Errorf("got the notices %v, want %s", set.Notices, want)
	}
}

func TestAComparisonThatNoErrorMeetsIsNoticed(t *testing.T) {
	t.Parallel()
	set, err := Parse("f", []byte(`document: {dsl: 1.0.3, namespace: a, name: a, version: '1'}
do: [a: {try: [b: {wait: PT1S}], catch: {when: '$error.type == "https://serverlessworkflow.io/spec/1.0.0/errors/timeout"'}}]`))
	if err != nil {
		t.Fatal(err)
	}
	if want := "f:2: do[0].a.catch.when: compares a type"; len(set.Notices) != 1 || !strings.Contains(set.Notices.Error(), want) {
		t.Errorf("got the notices %v, want %s", set.Notices, want)
	}
}

func TestAWorkflowOfTheFormerLanguageIsRecognised(t *testing.T) {
	t.Parallel()
	if _, err := Parse("f", []byte("id: a\nspecVersion: '0.8'\nstates: []\n")); err == nil || !strings.Contains(err.Error(), "version 0.8 of the language") {
		t.Errorf("got %v", err)
	}
}

func TestMistakesInAWebhook(t *testing.T) {
	for spec, want := range map[string]string{
		"{scheme: strip, secret: s}":       "want stripe, github, slack or standard",
		"{scheme: stripe}":                 "secret: is required",
		"{scheme: stripe, secret: ../b/s}": "want the name of a secret",
		"stripe":                           "want an object",
		"null":                             "want a scheme and a secret",
	} {
		_, err := Parse("f", []byte(workflowHeader+"  metadata: {sidestep.dev/webhook: "+spec+"}\ndo: [a: {wait: PT1S}]"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", spec, err, want)
		}
	}
}

func TestNotices_NameAVersionThatIsNotDeployedAndAnAudience(t *testing.T) {
	t.Parallel()
	set, err := Parse("f", []byte(`document: {dsl: 1.0.3, namespace: n, name: outer, version: 1.0.0}
do:
- a: {run: {workflow: {namespace: n, name: inner, version: 1.0.0}}}
- b: {run: {workflow: {namespace: n, name: inner, version: 2.0.0}}}
- c: {run: {workflow: {namespace: n, name: inner, version: latest}}}
---
document: {dsl: 1.0.3, namespace: n, name: inner, version: 2.0.0, metadata: {sidestep.dev/reply: {uri: 'http://a', audience: a}}}
do: [a: {wait: PT1S}]`))
	if err != nil {
		t.Fatal(err)
	}
	if got := set.Notices.Error(); len(set.Notices) != 2 || !strings.Contains(got, "f:3: do[0].a.run.workflow.version") || !strings.Contains(got, "audience: has no effect") {
		t.Errorf("the notices are %s", got)
	}
}

func TestAnHTTPCallGetsTheWakePathOfItsService(t *testing.T) {
	t.Parallel()
	set, err := Parse("f", []byte(workflowHeader+`do: [a: {call: http, with: {method: get, endpoint: "https://a.test/b"}}]
---
apiVersion: v1
kind: Service
metadata: {name: a, namespace: shop, annotations: {sidestep.dev/address: "https://a.test", sidestep.dev/wake: /healthz}}`))
	if err != nil {
		t.Fatal(err)
	}
	b := tableBuilder{index: set.index(TableOptions{})}
	if got := b.wakesOf(set.workflows[0]); got["a.test:443"] != "/healthz" {
		t.Errorf("got %v", got)
	}
}
