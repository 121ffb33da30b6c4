package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// act is one part of the demo: a few events sent through one sample flow.
type act struct {
	object string // Kind/name
	title  string
	about  string
	scenes []scene
	// filter is the name of the flow's filter step, if any. The field "answers" is how many successful responses an event needs
	// from that step to be finished.
	filter  string
	answers int
}

type scene struct{ file, kind string }

func acts() []act {
	return []act{
		{
			object: "Sequence/pics",
			title:  "a Sequence: resize, caption, frame, collect",
			about: "Each event is stored once, where it enters. An answer goes straight to the\n" +
				"  next step; the record is settled when the last one is done.",
			scenes: []scene{
				{"balloons.png", pictureType},
				{"dunes.jpg", pictureType},
				{"harbour.png", pictureType},
				{"lighthouse.jpg", pictureType},
			},
		},
		{
			object: "Parallel/prints",
			title:  "a Parallel, and steps that fail",
			about: "Wide pictures go to the step flaky, which fails twice before it works; tall\n" +
				"  ones to sepia. What flaky refuses for good is a dead letter. Every hop is\n" +
				"  stored.",
			scenes: []scene{
				{"lighthouse.jpg", pictureType},
				{"dunes.jpg", pictureType},
				{"harbour.png", badType},
			},
			filter:  "sort",
			answers: 2,
		},
		{
			object: "Broker/studio",
			title:  "a Broker, and Triggers that follow one another",
			about: "Each answer is matched with the filters of all Triggers, and goes straight to\n" +
				"  the one that wants it. The event is stored once, as in a Sequence.",
			scenes: []scene{{"balloons.png", pictureType}},
		},
		{
			object: "Sequence/films",
			title:  "a film that is too large for any log",
			about: "The film is stored once, beside the log. The steps probe and poster get a URL\n" +
				"  and read with Range requests what they need of it.",
			scenes: []scene{{filmFile, filmType}},
		},
	}
}

// sums holds the totals over all acts.
type sums struct {
	events, files, dead, calls, short, writes int
}

// play posts the events of all acts one at a time, and draws their timelines.
func (st *stage) play(ctx context.Context) error {
	run := newRun()
	var all sums
	for i, a := range acts() {
		url := st.urls[a.object]
		if url == "" {
			return fmt.Errorf("the dispatcher has no %s, only %v", a.object, st.urls)
		}
		st.screen.Printf("\n%s\n  %s\n\n", st.screen.Bold(fmt.Sprintf("Act %d: %s", i+1, a.title)), st.screen.Dim(a.about))
		for _, sc := range a.scenes {
			all.events++
			l, err := st.letter(fmt.Sprintf("%s-%d", run, all.events), sc)
			if err != nil {
				return err
			}
			if err := st.show(ctx, &a, url, &l, &all); err != nil {
				return err
			}
		}
	}
	st.screen.Printf("%s\n", st.screen.Bold(fmt.Sprintf(
		"%d events posted, %d arrived: %s and %s", all.events, all.files, terminal.Count(all.files-all.dead, "picture"), terminal.Count(all.dead, "dead letter"))))
	st.screen.Printf("  %s, %d of them short-circuited; %s to the log\n  the pictures are in %s\n",
		terminal.Count(all.calls, "call"), all.short, terminal.Count(all.writes, "write"), st.folders.pictures)
	if err := st.playWorkflow(ctx, len(acts())+1, run); err != nil {
		return err
	}
	if err := st.playSleepers(ctx, len(acts())+2, run); err != nil {
		return err
	}
	return st.playCrash(ctx, len(acts())+3, run)
}

// show posts one event, waits until it has passed all its steps, and draws its timeline.
func (st *stage) show(ctx context.Context, a *act, url string, l *letter, all *sums) error {
	at, took, err := post(ctx, &st.client, url, l)
	if err != nil {
		return err
	}
	d := &timeline.Drawer{Style: st.screen.Style, Names: st.names, Width: st.screen.Width}
	hops, files, err := st.journal.await(ctx, l.id, func(hops []adminapi.Hop, files []kept) bool {
		return a.through(d, hops, files)
	})
	if err != nil {
		return err
	}
	j := &timeline.Journey{
		Title: filepath.Base(l.path), About: fmt.Sprintf("%s, type %s, id %s", terminal.Size(int64(len(l.data))), l.kind, l.id),
		Channel: url[strings.LastIndexByte(url, '/')+1:], Posted: at, Accepted: took, Hops: hops,
	}
	t := j.Tally()
	all.files += len(files)
	all.dead += t.DeadLetters
	all.calls += t.Calls
	all.short += t.Short
	all.writes += t.Writes
	st.screen.Printf("%s%s\n", d.Draw(j), st.arrived(files, t.DeadLetters > 0))
	return nil
}

// arrived formats the list of files that the steps wrote for an event.
func (st *stage) arrived(files []kept, dead bool) string {
	s := st.screen
	mark := s.Green(s.Sign("✓", "ok"))
	if dead {
		mark = s.Yellow(s.Sign("✗", "dead letter:"))
	}
	var b strings.Builder
	for _, f := range files {
		name := f.File
		if rel, err := filepath.Rel(st.folders.pictures, f.File); err == nil {
			name = rel
		}
		fmt.Fprintf(&b, "  %9s  %s %s  %s\n", "", mark, name, s.Dim(terminal.Size(int64(f.Bytes))))
	}
	return b.String()
}

// through reports whether an event is finished: the last step has written its file, the dispatcher has reported the call to that
// step, and all calls to the filter step have succeeded.
func (a *act) through(d *timeline.Drawer, hops []adminapi.Hop, files []kept) bool {
	answers, ends := 0, 0
	for i := range hops {
		if hops[i].Failed() {
			continue
		}
		name, _, _ := strings.Cut(d.Name(hops[i].Dest), "/")
		switch name {
		case a.filter:
			answers++
		case "collect", "album", "lost", "gallery", "wall":
			ends++
		}
	}
	return len(files) > 0 && ends > 0 && answers >= a.answers
}

// stay prints each call to a step as it happens, until the user interrupts the demo.
func (st *stage) stay(ctx context.Context) error {
	l, err := readLetter("mine", pictureType, filepath.Join(st.pictures, "dunes.jpg"))
	if err != nil {
		return err
	}
	s := st.screen
	s.Printf("%s\n\n%s\n\n", s.Bold("It stays up. Try:"), curl(st.urls["Sequence/pics"], &l))
	s.Printf("  page      %s  %s\n", s.Bold(st.admin+"/"), s.Dim("open it to see the flows"))
	s.Printf("  samples   %s  %s\n  metrics   %s\n  hops      %s\n\n", st.folders.samples,
		s.Dim("edit them: that is applied at once"), st.admin+"/metrics", st.admin+"/debug/hops")
	s.Printf("Hops as they come (Ctrl-C ends it):\n")
	d := &timeline.Drawer{Style: s.Style, Names: st.names}
	st.journal.showLive(func(h *adminapi.Hop) {
		s.Printf("%s", d.Live(h))
	})
	<-ctx.Done()
	if c := context.Cause(ctx); !interrupted(c) {
		return c
	}
	s.Printf("\nending\n")
	return nil
}
