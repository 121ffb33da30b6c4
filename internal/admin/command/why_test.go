package command

import (
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// eventWith builds an event from hops that are one second apart. The last hop ends at the given time.
func eventWith(now time.Time, hops ...adminapi.Hop) *adminapi.Event {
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

func TestHintsDoNotNameARemovedStep(t *testing.T) {
	t.Parallel()
	for want, n := range map[string]adminapi.Now{
		"sidestep joins release n/f --id 1":           {Flow: "n/f", Step: adminapi.RemovedStep, Wait: "1"},
		"sidestep joins release n/f b --id 1":         {Flow: "n/f", Step: "b", Wait: "1"},
		"sidestep dead redrive --skip-removed --id 1": {Letter: "1", StepRemoved: true},
		"sidestep resume n/f":                         {Flow: "n/f", Step: adminapi.RemovedStep, Paused: true},
	} {
		if got := (&app{flags: new(cobra.Command).Flags()}).command(&n); got != want {
			t.Errorf("the hint is %q, want %q", got, want)
		}
	}
}

func TestTheWaitOfARemovedStepIsNotSaidToBeThatOfItsHost(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	a := &app{screen: terminal.New(&out, true)}
	a.printJoin(&adminapi.Join{Flow: "n/f", Channel: "n/f-kn-sequence-0", Name: "f-kn-sequence-0", Keys: 1})
	if want := "f has waits from before an edit; 1 key waits\n"; out.String() != want {
		t.Errorf("joins list says %q, want %q", &out, want)
	}
	got := remarks(&flowStep{Step: adminapi.Step{Unanswered: 1, UnansweredFormer: true}})
	if len(got) != 1 || !strings.Contains(got[0], "from before an edit") {
		t.Errorf("flows says %q", got)
	}
}

func TestFlows_NamesAMoveOfAnyChannelOfTheFlow(t *testing.T) {
	t.Parallel()
	all := []flowStep{{Step: adminapi.Step{Flow: "f", Backend: "b"}}, {Step: adminapi.Step{Flow: "g", Backend: "b"}}, {Step: adminapi.Step{Flow: "g", Backend: "a", MovesTo: "b"}}}
	if got := backendOf(all) + backendOf(all[1:]); got != ", backend b, backend a, moving to b" {
		t.Error(got)
	}
}
