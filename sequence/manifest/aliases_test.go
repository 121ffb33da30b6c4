package manifest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestAliasesCannotMakeMuchOfASmallFile(t *testing.T) {
	t.Parallel()
	const trigger = "apiVersion: eventing.knative.dev/v1\nkind: Trigger\nmetadata: {name: t}\nspec:\n  subscriber: {uri: 'http://a'}\n  filters:\n"
	doubled := "  - &a0 {exact: {type: a}}\n"
	for i := range 60 {
		doubled += fmt.Sprintf("  - &a%d {any: [*a%d, *a%[2]d]}\n", i+1, i)
	}
	for text, want := range map[string]string{
		trigger + doubled:                  "stand for more than 2000000 values",
		trigger + "  - &a {not: *a}":       "f.yaml:7: the alias *a is within its own anchor",
		trigger + "  - &a {not: {<<: *a}}": "is within its own anchor",
	} {
		if _, err := manifest.Parse("f.yaml", []byte(text)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.200s: got %.300v, want %s", text[len(trigger):], err, want)
		}
	}
}

func TestTheControllerRefusesDearDefinitions(t *testing.T) {
	t.Parallel()
	const head = "document: {dsl: 1.0.3, namespace: a, name: b, version: 1.0.0}\ndo: [a: {set: '1'}]\n"
	for rest, want := range map[string]string{
		"input: {schema: {document: {pattern: '(?:" + strings.Repeat("a", 3000) + "){1000}'}}}": "the regular expression is too large",
		"input: [" + strings.Repeat("0,", 700_000) + "]":                                        "is larger than 256 KiB",
		"input: &a [*a]": "is within its own anchor",
	} {
		if _, err := manifest.ParseWorkflow("a", "b", head+rest); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.60s: got %.300v, want %s", rest, err, want)
		}
	}
}
