package manifest_test

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestLeadingZerosOfAWorkflowAreKeptOrNamed(t *testing.T) {
	t.Parallel()
	set, err := manifest.Parse("a.yaml", []byte(`document: {dsl: '1.0.3', namespace: shop, name: w, version: '1.0.0'}
do: [ask: {call: http, with: {method: post, endpoint: 'http://bank', headers: {a: 004711}, query: {b: 089, c: +49}, body: {zip: 01234, ok: '01', n: 0}}}]`))
	if err != nil {
		t.Fatal(err)
	}
	if got := set.Notices; len(got) != 1 || !strings.Contains(got.Error(), "a.yaml:2: do[0].ask.with.body.zip: ") {
		t.Errorf("got the notices %v, want one about zip", got)
	}
	table, _, err := set.Table(manifest.TableOptions{UID: func(_, _, name string) string { return name }})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`"004711"`, `"089"`, `"+49"`} {
		if got := table.Channels[0].Subscriptions[0].Workflow.Definition; !strings.Contains(got, want) {
			t.Errorf("%s is not in %s", want, got)
		}
	}
}
