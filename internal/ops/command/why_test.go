package command

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/ops/adminapi"
)

// way makes the hops of one event, a second apart, of which the last ended at now.
func way(now time.Time, hops ...adminapi.Hop) *adminapi.Event {
	for i := range hops {
		h := &hops[i]
		h.ID, h.Source, h.Namespace = "1", "/s", "n"
		h.Start = now.Add(time.Duration(i-len(hops)) * time.Second)
		if h.Status == 0 && h.Error == "" {
			h.Status = 202
		}
	}
	return &adminapi.Event{Hops: hops}
}

func TestMessagesFitATerminal(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"short; and well":                   "short; and well",
		"there is no flow; want this one":   "there is no flow;\nwant this one",
		"words that go on and on\nand then": "words that go on and\n  on\nand then",
	} {
		if got := fit(text, 20); got != want {
			t.Errorf("%q fits as %q, want %q", text, got, want)
		}
	}
}

func TestWhySaysWhichRemovedStepsWereLeftOut(t *testing.T) {
	t.Parallel()
	const want = "the removed step charge was left out; a removed step was left out"
	if got := leftOut([]string{"charge", adminapi.RemovedStep}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
