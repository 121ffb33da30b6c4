package lineage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

type fakeNotes struct {
	texts map[string][]byte
	away  error
	reads int
}

func (f *fakeNotes) GlobalNote(_ context.Context, name string) ([]byte, error) {
	if f.reads++; f.away == nil && f.texts[name] == nil {
		return nil, claimcheck.ErrNotFound
	}
	return f.texts[name], f.away
}

func (f *fakeNotes) PutGlobalNote(_ context.Context, name string, text []byte, _ time.Duration) error {
	f.texts = map[string][]byte{name: text}
	return f.away
}

func stepsOf(letters string) flow.Steps { return flow.StepsAt(strings.Split(letters, "")...) }

// having returns a View that has seen the given versions of a Sequence, and the Sequence's first step. The versions "ab abc" mean
// that step c was added.
func having(t *testing.T, versions string) (*flow.View, *flow.Step) {
	t.Helper()
	v, err := flow.NewView(0, new(flow.Table), nil)
	for letters := range strings.FieldsSeq(versions) {
		table := new(flow.Table)
		for i, letter := range letters {
			table.Channels = append(table.Channels, &flow.Channel{Namespace: "ns", Name: fmt.Sprint(i), Subscriptions: []*flow.Subscription{{
				UID: fmt.Sprint(i), Namespace: "ns", Part: flow.Part{Flow: "s", Number: i}, Subscriber: &egress.Target{URL: string(letter)},
			}}})
		}
		if err == nil {
			v, err = v.Next(table, nil)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return v, v.Step("0")
}

func TestAProcessLearnsTheVersionsThatOthersHaveSeen(t *testing.T) {
	for name, tt := range map[string]struct {
		writers    []string
		seen, want string
	}{
		"it has started after the edits":     {[]string{"ab ay axy"}, "axy", "ab ay axy"},
		"it has missed one":                  {[]string{"ab ay axy"}, "ab axy", "ab ay axy"},
		"it lags":                            {[]string{"ab ay axy"}, "ay", "ab ay"},
		"a writer has lagged":                {[]string{"ab ay axy", "ab ay"}, "axy", "ab ay axy"},
		"a writer has started late":          {[]string{"ab ay", "ay axy"}, "axy", "ab ay axy"},
		"a writer has missed one":            {[]string{"ab ay axy", "ab axy xy"}, "xy", "ab ay axy xy"},
		"it has missed one, and is ahead":    {[]string{"ab ay axy"}, "ab axy xy", "ab ay axy xy"},
		"it has missed the last noted one":   {[]string{"ab ay axy"}, "ab ay xy", "ab ay axy xy"},
		"a writer has missed that one":       {[]string{"ab ay axy", "ab ay xy"}, "xy", "ab ay axy xy"},
		"an edit was undone":                 {[]string{"ab ay", "ab ay ab"}, "ab", "ab ay ab"},
		"nobody has seen the last edit come": {[]string{"ab ay"}, "axy", "ab ay axy"},
	} {
		t.Run(name, func(t *testing.T) {
			notes := new(fakeNotes)
			for _, seen := range tt.writers {
				if v, s := having(t, seen); Write(t.Context(), notes, v, s) != nil {
					t.Fatal("cannot write")
				}
			}
			v, s := having(t, tt.seen)
			if err := Recall(t.Context(), notes, v, s, time.Time{}, stepsOf("ab")); err != nil {
				t.Fatal(err)
			}
			var got, want []flow.Steps
			for _, version := range v.Versions(s) {
				got = append(got, version.Steps)
			}
			for letters := range strings.FieldsSeq(tt.want) {
				want = append(want, stepsOf(letters))
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("it has %v, want %v (%s)", got, want, tt.want)
			}
		})
	}
}

// Without the version "ac", x would count as b's replacement, and get b's idempotency keys in this process only.
func TestAMissedVersionIsLearnedFromALateNote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notes, settled := new(fakeNotes), time.Now().Add(10*time.Second)
		v, s := having(t, "abc axc")
		recall := func() {
			for range 10 {
				if err := Recall(t.Context(), notes, v, s, settled, stepsOf("abc")); err != nil {
					t.Fatal(err)
				}
			}
		}
		recall()
		time.Sleep(5 * time.Second)
		slow, first := having(t, "abc ac axc")
		if err := Write(t.Context(), notes, slow, first); err != nil {
			t.Fatal(err)
		}
		for range 5 {
			time.Sleep(time.Minute)
			recall()
		}
		way := flow.Way{Began: stepsOf("abc")}
		if got, want := v.Step("1").IdentityFor(way), slow.Step("1").IdentityFor(way); got != want {
			t.Errorf("x has the identity %s here, and %s in the process that saw all versions", got, want)
		}
		if notes.reads != 3 {
			t.Errorf("the note was read %d times, want once by the writer, and once before and after the edit has settled", notes.reads)
		}
	})
}

func TestOnlyAnUnknownVersionNeedsTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notes := &fakeNotes{away: claimcheck.ErrUnavailable}
		v, s := having(t, "ab ay")
		if err := Recall(t.Context(), notes, v, s, time.Time{}, stepsOf("zz")); !errors.Is(err, claimcheck.ErrUnavailable) {
			t.Errorf("an unknown version: %v", err)
		}
		for range 10 {
			if err := Recall(t.Context(), notes, v, s, time.Time{}, stepsOf("ab")); err != nil {
				t.Errorf("a known version: %v", err)
			}
			time.Sleep(time.Minute)
		}
		if notes.reads != 2 {
			t.Errorf("the note was read %d times, want twice", notes.reads)
		}
	})
}
