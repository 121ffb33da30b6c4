package telemetry

import (
	"fmt"
	"strings"
	"testing"
)

func TestSendersMakeNoSeriesWithoutEnd(t *testing.T) {
	t.Parallel()
	var seen types
	for i := range 2 * maxTypes {
		of, want := fmt.Sprint("type", i), otherType
		if i < maxTypes {
			want = of
		}
		if got := *seen.label(of); got != want {
			t.Fatalf("%s is told as %s, want %s", of, got, want)
		}
	}
	if got := *seen.label("type0"); got != "type0" {
		t.Errorf("type0 is told as %s later", got)
	}
	var few types
	for _, of := range []string{strings.Repeat("x", maxTypeBytes+1), "\xff"} {
		if got := *few.label(of); got != otherType {
			t.Errorf("%.10q is told as %.10q", of, got)
		}
	}
}
