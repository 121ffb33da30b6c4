package inventory

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/google/uuid"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestTwentyThousandSubscriptionsFit(t *testing.T) {
	var all []Entry
	for i := range 20000 {
		name := fmt.Sprintf("orders-%d-kn-sequence-%d", i/5, i%5)
		all = append(all, Entry{ID: ID{"shop/" + name, uuid.NewString()}, Name: name, Place: v1alpha1.Place{Home: "embedded"}})
	}
	want := Sorted(all)
	b, err := want.Encode()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Decode(b); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %d entries that differ: %v", len(got), err)
	}
	if _, err := Decode(b[:100]); err == nil {
		t.Error("a truncated inventory was taken")
	}
}
