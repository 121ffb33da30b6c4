package timeline

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

var update = flag.Bool("update", false, "write the golden files anew")

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("got\n%s\nwant, as in %s,\n%s", got, path, want)
	}
}

var posted = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// seen builds a hop from its start time and duration, in microseconds.
func seen(at, took int64, leg, travel, dest string, attempt, status int) adminapi.Hop {
	h := adminapi.Hop{
		Start: posted.Add(time.Duration(at) * time.Microsecond), Took: time.Duration(took) * time.Microsecond,
		ID: "run-1", Leg: leg, Travel: travel, Dest: dest, Attempt: attempt, Status: status,
	}
	if status == 0 {
		h.Error = "connection refused"
	}
	return h
}

const (
	resizeURL  = "http://127.0.0.1:9101"
	captionURL = "http://127.0.0.1:9102"
	collectURL = "http://127.0.0.1:9104"
	sortURL    = "http://127.0.0.1:9105"
	flakyURL   = "http://127.0.0.1:9106"
	lostURL    = "http://127.0.0.1:9109"
)

func stepNames() map[string]string {
	return map[string]string{
		resizeURL: "resize", captionURL: "caption", collectURL: "collect",
		sortURL: "sort", flakyURL: "flaky", lostURL: "lost",
	}
}

// chained returns the journey of an event that passed through all steps without a failure.
func chained() *Journey {
	return &Journey{
		Title: "dunes.jpg", About: "32.2 KiB, type dev.sidestep.samples.picture, id run-1",
		Channel: "pics-kn-sequence-0", Posted: posted, Accepted: 900 * time.Microsecond,
		Hops: []adminapi.Hop{
			seen(1_000, 18_000, adminapi.ToStep, adminapi.Stored, resizeURL, 1, 200),
			seen(19_100, 6_000, adminapi.ToStep, adminapi.ShortCircuited, captionURL, 1, 200),
			seen(25_200, 800, adminapi.ToStep, adminapi.ShortCircuited, collectURL, 1, 202),
		},
	}
}

// spilled returns the journey of an event that failed at a step in the middle of its flow and became a dead letter.
func spilled() *Journey {
	return &Journey{
		Title: "harbour.png", About: "900 B, type dev.sidestep.samples.picture.bad, id run-1",
		Channel: "prints-kn-parallel", Posted: posted, Accepted: 2 * time.Millisecond,
		Hops: []adminapi.Hop{
			seen(1_500, 4_000, adminapi.ToStep, adminapi.Stored, sortURL+"/wide", 1, 200),
			seen(1_600, 3_000, adminapi.ToStep, adminapi.Stored, sortURL+"/tall", 1, 202),
			seen(5_600, 1_000, adminapi.ToStep, adminapi.ShortCircuited, flakyURL, 1, 503),
			seen(6_700, 400, adminapi.ToSpill, adminapi.ShortCircuited, "default/prints-kn-parallel-0", 1, 202),
			seen(206_700, 900, adminapi.ToStep, adminapi.Stored, flakyURL, 2, 0),
			seen(1_607_600, 1_000, adminapi.ToStep, adminapi.Stored, flakyURL, 3, 503),
			seen(1_608_700, 700, adminapi.ToDeadLetter, adminapi.Stored, lostURL, 1, 202),
		},
	}
}

func TestATimelineLooksAsItDid(t *testing.T) {
	t.Parallel()
	for name, d := range map[string]*Drawer{
		"plain.txt":   {},
		"narrow.txt":  {Width: 80},
		"ascii.txt":   {Style: terminal.Style{ASCII: true}},
		"colour.ansi": {Style: terminal.Style{Colour: true}},
	} {
		d.Names = stepNames()
		golden(t, name, d.Draw(chained())+"\n"+d.Draw(spilled()))
	}
}

func TestHopsThatComeLiveLookAsTheyDid(t *testing.T) {
	t.Parallel()
	d := &Drawer{Names: stepNames()}
	got := ""
	for _, h := range spilled().Hops {
		got += d.Live(&h)
	}
	last := seen(2_000_000, 10, "reply", adminapi.Stored, "http://elsewhere:80/x", 1, 200)
	last.Missed = 7
	golden(t, "live.txt", got+d.Live(&last))

	d.Width = 80
	got = ""
	for _, h := range spilled().Hops {
		got += d.Live(&h)
	}
	golden(t, "live-narrow.txt", got)
}

func TestNoTimeIsCountedTwice(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	got := spilled().Tally()
	want := Tally{
		Total: 1609_400 * time.Microsecond,
		// Two filters run concurrently from 1.5 to 5.5 ms. The later calls take 1, 0.9, 1 and 0.7 ms.
		Steps: 4*ms + 3600*time.Microsecond,
		// The retry delays last from 6.6 to 206.7 ms and from 207.6 to 1607.6 ms.
		Pauses: 200_100*time.Microsecond + 1400*ms,
		Writes: 2, Calls: 6, Short: 1, Failures: 3, DeadLetters: 1,
	}
	want.Rest = want.Total - want.Steps - want.Pauses
	if got != want {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	if got := union([]span{{5, 9}, {0, 2}, {1, 3}, {6, 7}}); got != 7 {
		t.Errorf("the union is %d long, want 7", got)
	}
}

func TestDraw_TellsAColdStartFromASlowStep(t *testing.T) {
	t.Parallel()
	h := seen(0, 4_000_000, "step", adminapi.Stored, "http://a", 1, 200)
	h.ColdStart = 3 * time.Second
	got, cold := new(Drawer).Draw(&Journey{Hops: []adminapi.Hop{h}}), terminal.Brief(h.ColdStart)
	if !strings.Contains(got, "waited "+cold+" for a pod") || !strings.Contains(got, "steps "+terminal.Brief(time.Second)+" + cold starts "+cold) {
		t.Errorf("got\n%s", got)
	}
}

func TestDraw_TellsAQueueFromASlowStep(t *testing.T) {
	t.Parallel()
	h := seen(0, 4_000_000, "step", adminapi.Stored, "http://a", 1, 200)
	h.Queued = 3 * time.Second
	got, queued := new(Drawer).Draw(&Journey{Hops: []adminapi.Hop{h}}), terminal.Brief(h.Queued)
	if !strings.Contains(got, "queued "+queued) || !strings.Contains(got, "steps "+terminal.Brief(time.Second)+" + waits "+queued) {
		t.Errorf("got\n%s", got)
	}
}

func TestABarStaysWithinItsRoom(t *testing.T) {
	t.Parallel()
	var d Drawer
	const barWidth = 28
	none := func(s string) string { return s }
	for _, c := range []struct{ at, took, total time.Duration }{
		{0, 0, 0}, {0, 5, 5}, {5, 0, 5}, {5, 5, 5}, {0, 500, 5}, {-3, 1, 5}, {time.Hour, time.Hour, 2 * time.Hour},
	} {
		if n := len([]rune(d.bar(c.at, c.took, c.total, barWidth, none))); n != barWidth {
			t.Errorf("%+v: the bar is %d wide, want %d", c, n, barWidth)
		}
	}
}

func TestDraw_SaysHowTheEventAndItsDataCame(t *testing.T) {
	var j Journey
	for _, travel := range []string{adminapi.Stored, adminapi.ShortCircuited, adminapi.InPod} {
		j.Hops = append(j.Hops, adminapi.Hop{Leg: adminapi.ToStep, Dest: "http://step", Status: 200, Travel: travel, Reference: true})
	}
	got := (&Drawer{Width: 80}).Draw(&j)
	for _, want := range []string{"stored, reference", "direct, reference", "in pod, reference", "3 calls, 1 short-circuited, 1 in a pod"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is not in\n%s", want, got)
		}
	}
}
