package jq

import (
	"reflect"
	"testing"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

func TestAFieldPathGivesWhatJQGives(t *testing.T) {
	data, err := values.Decode([]byte(`{"a": {"b": 1.50, "if": [1]}, "n": null, "e1": 12345678901234567890, "": 1}`))
	if err != nil {
		t.Fatal(err)
	}
	for text, plain := range map[string]bool{
		".a": true, ".a.b": true, ".a.if": true, ".e1": true, ".missing": true,
		".": false, ".n.b": false, ".a.b.c": false, ".a.if[0]": false, ".a?": false, ".1": false, ".a\n.b": false,
	} {
		query, err := gojq.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		got, found := fieldPathOf(text).in(data)
		if want, _ := query.Run(data).Next(); found != plain || found && !reflect.DeepEqual(got, want) {
			t.Errorf("%s gives %#v (%t), and in jq %#v", text, got, found, want)
		}
	}
}
