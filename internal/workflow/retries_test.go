package workflow

import (
	"strings"
	"testing"
	"time"
)

func TestTheDocumentGivesItsRetriesToCalls(t *testing.T) {
	t.Parallel()
	file := func(retries string) string {
		return strings.Replace(header, "}", ", metadata: {sidestep.dev/retry: "+retries+"}}", 1) + "do: [a: {" + post("/", "1") + "}]"
	}
	r, _ := mustParse(t, file("{retry: 3}")).Start("run", Message{})
	if got := r.Advance(time.Now).Effects[0].Retries; got == nil || *got.Retry != 3 {
		t.Errorf("got %+v", got)
	}
	for retries, want := range map[string]string{
		"3": "want fields such as", "{retry: -1}": "whole number", "{backofDelay: PT1S}": `did you mean "backoffDelay"`,
		"{retryAfterMax: 5}": "want a duration", "{backoffMax: PT0S}": "more than no time", "{backoffPolicy: x}": "linear",
	} {
		if _, err := Parse([]byte(file(retries))); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", retries, err, want)
		}
	}
}
