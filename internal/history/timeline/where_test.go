package timeline

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/letters/listed"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// eventWith builds an event from hops, spacing them one second apart so that the last ends at the given time.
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

func at(t time.Time) *time.Time { return &t }

func TestWhereAnEventIsFollowsFromItsHops(t *testing.T) {
	t.Parallel()
	now := time.Now()
	in := adminapi.Hop{Leg: adminapi.FromOutside, Channel: "c", Dest: "n/c"}
	later, unwanted, routed := in, in, in
	later.Due = at(now.Add(3 * time.Hour))
	unwanted.Dest, unwanted.Ending = "n/shop-kn-broker", adminapi.Unwanted
	routed.Dest, routed.For = "n/shop-kn-broker", "n/s,n/t"
	call := adminapi.Hop{Leg: adminapi.ToStep, Travel: adminapi.Stored, Channel: "c", Subscription: "s", Step: "price", Dest: "http://price"}
	fails := call
	fails.Status, fails.Error, fails.Final = 503, "not a success: status 503", true
	waits := fails
	waits.Pause, waits.Final = time.Minute, false
	stopped := waits
	stopped.Pause, stopped.Status, stopped.Error = 0, 0, "dispatcher stopped"
	onward := call
	onward.Status, onward.Answered, onward.Onward = 200, true, true
	charged := adminapi.Hop{Leg: adminapi.ToStep, Travel: adminapi.ShortCircuited, Channel: "d", Subscription: "t", Step: "charge", Dest: "http://charge"}
	inPod := charged
	inPod.Travel, inPod.Answered, inPod.Onward = adminapi.InPod, true, true
	sent := adminapi.Hop{Leg: adminapi.ToReply, Travel: adminapi.InPod, Channel: "d", Subscription: "t", Dest: "http://sink"}
	spills := adminapi.Hop{Leg: adminapi.ToSpill, Travel: adminapi.ShortCircuited, Channel: "c", Subscription: "s", Dest: "n/c"}
	kept := adminapi.Hop{Leg: adminapi.ToDeadLetter, Travel: adminapi.Stored, Channel: "c", Subscription: "s", Step: "price", Dest: "n/c//uid/dead-letters"}
	sunk, dropped, redriven, circle := kept, kept, kept, kept
	sunk.Dest = "http://lost.n.svc.cluster.local/"
	dropped.Ending, redriven.Ending = adminapi.Dropped, adminapi.Redriven
	circle.Answer = "Triggers answer each other in a circle: n/s"
	replied := adminapi.Hop{Leg: adminapi.ToReply, Travel: adminapi.Stored, Channel: "c", Subscription: "s", Dest: "n/next"}
	ignored := replied
	ignored.Dest, ignored.Ending, ignored.Step = "n/shop-kn-broker", adminapi.Unwanted, "price"
	letter := adminapi.DeadLetter{DeadLetter: listed.DeadLetter{ID: "1", Source: "/s", Channel: "n/c", Subscription: "n/s", Status: 503, Attempts: 3, Time: now}, Step: "price"}
	other := letter
	other.ID = "2"
	steps := func(edit func(s *adminapi.Step)) []adminapi.Step {
		all := []adminapi.Step{
			{Flow: "n/f", Kind: "Sequence", Channel: "n/c", Subscription: "n/s", Name: "price", Reply: "n/d"},
			{Flow: "n/f", Kind: "Sequence", Channel: "n/d", Subscription: "n/t", Name: "charge"},
			{Channel: "n/next"},
		}
		edit(&all[0])
		return all
	}
	idle := steps(func(*adminapi.Step) {})
	paused := steps(func(s *adminapi.Step) { s.Paused = true })
	circling := steps(func(s *adminapi.Step) { s.Circle = "n/s, n/t" })
	full := steps(func(s *adminapi.Step) { s.Problem = "paused: redrive or drop dead letters" })
	for _, tt := range []struct {
		name    string
		event   *adminapi.Event
		steps   []adminapi.Step
		letters []adminapi.DeadLetter
		want    []string // formatted as "state: text; because"
	}{
		{"ended by a step that others follow", eventWith(now, in, call), idle, nil, []string{"done: price answered without an event, which ends the flow; "}},
		{"done", eventWith(now, in, onward, charged), idle, nil, []string{"done: it has reached its end; "}},
		{"through a pod to the reply", eventWith(now, in, call, inPod, sent), idle, nil, []string{"done: it has reached its end; "}},
		{"between two steps", eventWith(now, in, onward), idle, nil, []string{"under way: the answer of price goes on; "}},
		{"in a circle", eventWith(now, in, onward), circling, nil, []string{"under way: the answer of price goes on; Triggers answer each other in a circle: n/s, n/t"}},
		{"not called yet", eventWith(now, in), idle, nil, []string{"waiting: for price; 7 events wait there"}},
		{"due later", eventWith(now, later), idle, nil, []string{"waiting: due at " + Clock(*later.Due, now) + ", in 3 h; "}},
		{"paused before it was called", eventWith(now, in), paused, nil, []string{"waiting: price is paused; "}},
		{"between two attempts", eventWith(now, in, waits), idle, nil, []string{"waiting: for its next attempt at price; answered 503"}},
		{"between two attempts, and stored", eventWith(now, in, waits, spills), idle, nil, []string{"waiting: for its next attempt at price; answered 503"}},
		{"paused between two attempts", eventWith(now, in, waits), paused, nil, []string{"waiting: price is paused; answered 503"}},
		{"stopped during an attempt", eventWith(now, in, stopped), idle, nil, []string{"waiting: for its next attempt at price; dispatcher stopped"}},
		{"no room for dead letters", eventWith(now, in, waits), full, nil, []string{"waiting: for its next attempt at price; paused: redrive or drop dead letters"}},
		{"stored in the middle of a chain", eventWith(now, in, spills), idle, nil, []string{"waiting: for price; 7 events wait there"}},
		{"failed for good just now", eventWith(now, in, fails), idle, nil, []string{"under way: failed for good at price, and becomes a dead letter; answered 503"}},
		{"in the store", eventWith(now, in, fails, kept), idle, []adminapi.DeadLetter{other, letter}, []string{"dead: at price; answered 503, after 3 attempts"}},
		{"no longer in the store", eventWith(now, in, fails, kept), idle, []adminapi.DeadLetter{other}, []string{"not known: since it was a dead letter at price: it was sent again, was dropped or has expired; answered 503"}},
		{"an ended circle", eventWith(now, in, onward, circle), idle, []adminapi.DeadLetter{}, []string{"not known: since it was a dead letter at price: it was sent again, was dropped or has expired; Triggers answer each other in a circle: n/s"}},
		{"dropped", eventWith(now, in, fails, kept, dropped), idle, nil, []string{"dropped: it was a dead letter at price; answered 503"}},
		{"redriven", eventWith(now, in, fails, kept, redriven), idle, nil, []string{"waiting: for price, to which it was sent again; 7 events wait there"}},
		{"redriven, and delivered", eventWith(now, in, fails, kept, redriven, call), idle, nil, []string{"done: price answered without an event, which ends the flow; "}},
		{"taken by a sink", eventWith(now, in, fails, sunk), idle, nil, []string{"dead: its dead letter sink lost has it; answered 503"}},
		{"in a channel without steps", eventWith(now, in, onward, replied), idle, nil, []string{"done: it is in next, which has no step; "}},
		{"wanted by no Trigger", eventWith(now, unwanted), idle, nil, []string{"done: no Trigger of shop wants it; "}},
		{"answered with what no Trigger wants", eventWith(now, in, onward, ignored), idle, nil, []string{"done: no Trigger of shop wants what price answered; "}},
		{"ended at one of two Triggers", eventWith(now, routed, onward, ignored), idle, nil, []string{"waiting: for charge; 7 events wait there"}},
		{"for two Triggers, of which one had it", eventWith(now, routed, call), idle, nil, []string{"waiting: for charge; 7 events wait there"}},
	} {
		k := Known{Steps: tt.steps, Now: now, Since: now.Add(-time.Minute), Backlog: func(s *adminapi.Step) *adminapi.Step {
			s.Lag = 7
			return s
		}}
		if tt.letters != nil {
			k.Letters = func() ([]adminapi.DeadLetter, bool) { return tt.letters, true }
		}
		var got []string
		for _, n := range Where(tt.event, &k) {
			got = append(got, n.State+": "+n.Text+"; "+n.Because)
			if n.Since.IsZero() || n.ID != "1" {
				t.Errorf("%s: %+v", tt.name, n)
			}
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s:\ngot  %q\nwant %q", tt.name, got, tt.want)
		}
	}
}

func TestAnEventIsAtTheStepThatHasIt(t *testing.T) {
	t.Parallel()
	now := time.Now()
	e := eventWith(
		now.Add(-12*time.Second), adminapi.Hop{Leg: adminapi.FromOutside, Channel: "c", Dest: "n/c"},
		adminapi.Hop{Leg: adminapi.ToStep, Travel: adminapi.Stored, Channel: "c", Subscription: "s", Step: "price", Dest: "http://price", Status: 200, Answered: true, Onward: true},
	)
	began := now.Add(-12 * time.Second)
	has := adminapi.Hop{
		ID: "1", Source: "/s", Namespace: "n", Leg: adminapi.ToStep, Travel: adminapi.ShortCircuited, Channel: "d", Subscription: "t", Step: "charge",
		Dest: "http://charge", Start: began, UnderWay: true, Called: &began, Timeout: time.Minute,
	}
	k := &Known{Now: now}
	where := func(h adminapi.Hop) string {
		e.UnderWay = []adminapi.Hop{h}
		all := Where(e, k)
		if len(all) != 1 {
			t.Fatalf("it is at %+v", all)
		}
		return all[0].State + ": " + all[0].Text
	}
	if got := where(has); got != "under way: at charge since 12 s" {
		t.Error(got)
	}
	has.Called = nil
	if got := where(has); !strings.HasPrefix(got, "waiting: for its turn at charge") {
		t.Error(got)
	}
	over := has // Report the same attempt as both in flight and finished, as happens if it ends between two queries.
	over.UnderWay, over.Took, over.Status = false, 12*time.Second, 202
	e.Hops = append(e.Hops, over)
	if got := where(has); got != "done: it has reached its end" {
		t.Error(got)
	}
}

// The function Where must not guess where an event is if it was last seen before Known.Since: its later attempts may have been evicted.
func TestWhatIsForgottenIsNotGuessed(t *testing.T) {
	t.Parallel()
	now := time.Now()
	seen := now.Add(-time.Hour)
	steps := []adminapi.Step{{Channel: "n/c", Subscription: "n/s", Name: "charge"}}
	in := adminapi.Hop{Leg: adminapi.FromOutside, Channel: "c", Dest: "n/c"}
	fails := adminapi.Hop{Leg: adminapi.ToStep, Channel: "c", Subscription: "s", Step: "charge", Status: 500, Pause: time.Minute}
	for lag, want := range map[int64]string{
		12: "since " + Clock(seen, now) + "; 12 events wait at charge", 1: "since " + Clock(seen, now) + "; 1 event waits at charge",
		0: "since " + Clock(seen, now) + "; no event waits at charge",
	} {
		for _, hops := range [][]adminapi.Hop{{in}, {in, fails}} {
			got := Where(eventWith(seen.Add(time.Second), slices.Clone(hops)...), &Known{Steps: steps, Now: now, Since: now.Add(-time.Minute), Backlog: func(s *adminapi.Step) *adminapi.Step {
				s.Lag = lag
				return s
			}})
			if len(got) != 1 || got[0].State != adminapi.NotKnown || got[0].Text != want {
				t.Errorf("it is %+v, want %q", got, want)
			}
		}
	}
	// If the retry is due only after Known.Since, no attempt can have been missed, so the event is reported as waiting.
	fails.Pause = 2 * time.Hour
	if got := Where(eventWith(seen.Add(time.Second), in, fails), &Known{Steps: steps, Now: now, Since: now.Add(-time.Minute)}); got[0].State != adminapi.Waiting {
		t.Errorf("it is %+v", got)
	}
}

func TestReasonsAreWholeAndInWords(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		status            int
		err, answer, want string
	}{
		{500, "not a success: status 500", "out of paper", "answered 500"},
		{403, "not a success: status 403", "add an EventPolicy\nand more", "answered 403: add an EventPolicy"},
		{200, "unusable reply: invalid CloudEvent: attribute specversion is missing or empty: want 1.0 or 0.3", "", "specversion is missing in its answer"},
		{200, "unusable reply: it has more than 8 MiB", "", "its answer cannot be used: it has more than 8 MiB"},
		{0, "post to http://h/x: read tcp 127.0.0.1:1->127.0.0.1:2: i/o timeout", "no answer within 1s", "no answer within 1 s"},
		{0, "post to http://h/x: read tcp 127.0.0.1:1->127.0.0.1:2: i/o timeout", "no answer within 1m30s", "no answer within 90 s"},
		{0, "post to http://h/x: context deadline exceeded", "", "no answer in time"},
		{0, "post to http://h/x: cannot connect: dial tcp 127.0.0.1:2: connect: connection refused", "", "cannot connect: connection refused"},
		{0, "Triggers answer each other in a circle: n/s; x", "", "Triggers answer each other in a circle: n/s; x"},
		{202, "", "", ""},
		{0, "", "", ""},
	} {
		if got := adminapi.Why(tt.status, tt.err, tt.answer); got != tt.want {
			t.Errorf("%+v: %q", tt, got)
		}
	}
}

// An event must not be reported as waiting if its flow has no backlog. A dispatcher may have delivered the event and then exited.
func TestAnEventDoesNotWaitInAFlowThatHasNone(t *testing.T) {
	t.Parallel()
	now := time.Now()
	steps := []adminapi.Step{{Channel: "n/c", Subscription: "n/s", Name: "charge"}}
	for waiting, want := range []string{adminapi.NotKnown, adminapi.Waiting} {
		got := Where(eventWith(now.Add(-time.Minute), adminapi.Hop{Leg: adminapi.FromOutside, Channel: "c", Dest: "n/c"}), &Known{
			Steps: steps, Now: now, Backlog: func(s *adminapi.Step) *adminapi.Step { return s },
			Left: func(*adminapi.Step) (Left, bool) { return Left{Waiting: int64(waiting)}, true },
		})
		if len(got) != 1 || got[0].State != want {
			t.Errorf("with %d events in its flow it is %+v, want %s", waiting, got, want)
		}
	}
}

// An event can be on several paths at once, so its most recent attempts alone do not show where it is.
func TestAnEventWithSeveralWaysIsNotToldByTheLastOneAlone(t *testing.T) {
	t.Parallel()
	now := time.Now()
	at := func(channel string, travel string, edit func(*adminapi.Hop)) adminapi.Hop {
		h := adminapi.Hop{Leg: adminapi.ToStep, Travel: travel, Channel: channel, Subscription: channel, Step: channel, Dest: "http://" + channel}
		edit(&h)
		return h
	}
	accepts := func(*adminapi.Hop) {}
	answers := func(h *adminapi.Hop) { h.Status, h.Answered, h.Onward = 200, true, true }
	fails := func(h *adminapi.Hop) { h.Status, h.Error, h.Final = 400, "not a success: status 400", true }
	waits := func(h *adminapi.Hop) { h.Status, h.Error, h.Pause = 503, "not a success: status 503", time.Hour }
	letter := func(h *adminapi.Hop) { h.Leg, h.Dest = adminapi.ToDeadLetter, "n/"+h.Channel+"//uid/dead-letters" }
	joined := func(h *adminapi.Hop) { h.Leg, h.Dest, h.For = adminapi.ToReply, "n/"+h.Channel+"//uid"+fromJoin, "key" }
	replies := func(h *adminapi.Hop) { h.Leg, h.Dest = adminapi.ToReply, "http://reply" }
	const a, b, branch = "f-kn-sequence-0", "f-kn-sequence-1", "p-kn-parallel-0"
	steps := []adminapi.Step{
		{Flow: "n/f", Kind: "Sequence", Channel: "n/" + a, Subscription: "n/" + a, Name: "a"},
		{Flow: "n/f", Kind: "Sequence", Channel: "n/" + b, Subscription: "n/" + b, Name: "b"},
		{Flow: "n/p", Kind: "Parallel", Channel: "n/" + branch, Subscription: "n/" + branch, Name: "slow"},
	}
	stored, direct := adminapi.Stored, adminapi.ShortCircuited
	for name, tt := range map[string]struct {
		hops []adminapi.Hop
		left Left
		want string
	}{
		"a replay has passed the step whose dead letter it is": {
			[]adminapi.Hop{at(b, stored, fails), at(b, stored, letter), at(b, stored, accepts)}, Left{DeadLetters: 1}, adminapi.NotKnown,
		},
		"the join has gone on without its first branch": {
			[]adminapi.Hop{at(branch, stored, waits), at(branch, "", joined), at(branch, stored, replies)}, Left{Waiting: 1}, adminapi.NotKnown,
		},
		"its chain began again, and ended sooner": {
			[]adminapi.Hop{at(a, stored, answers), at(b, direct, fails), at(a, stored, accepts)}, Left{}, adminapi.Done,
		},
	} {
		got := Where(eventWith(now, tt.hops...), &Known{Steps: steps, Now: now, Left: func(*adminapi.Step) (Left, bool) { return tt.left, true }})
		if len(got) != 1 || got[0].State != tt.want {
			t.Errorf("%s: it is %+v, want %s", name, got, tt.want)
		}
	}
}

// The flow changes while an event passes from step to step, and then a step fails. The event must be shown as waiting for that step.
func TestAnEventWaitsForTheStepItFailedAtIfItsChainOutlastsAnEdit(t *testing.T) {
	t.Parallel()
	now := time.Now()
	const first, second, third = "f-kn-sequence-0", "f-kn-sequence-1", "f-kn-sequence-2"
	e := eventWith(now,
		adminapi.Hop{
			Leg: adminapi.ToStep, Travel: adminapi.Stored, Channel: first, Subscription: first, Step: "price", Dest: "http://price",
			Status: 200, Answered: true, Onward: true,
		},
		adminapi.Hop{
			Leg: adminapi.ToStep, Travel: adminapi.ShortCircuited, Channel: second, Subscription: second, Step: "charge", Dest: "http://charge",
			Status: 503, Error: "not a success: status 503", Pause: time.Hour,
		},
	)
	step := func(channel, name string) adminapi.Step {
		return adminapi.Step{
			Flow: "n/f", Kind: "Sequence", Channel: "n/" + channel, Subscription: "n/" + channel, Name: name, Destination: "http://" + name,
			Edited: e.Hops[0].Start.Add(time.Millisecond),
		}
	}
	got := Where(e, &Known{Steps: []adminapi.Step{step(first, "price"), step(second, "inserted"), step(third, "charge")}, Now: now})
	if len(got) != 1 || got[0].State != adminapi.Waiting || got[0].Step != "charge" {
		t.Errorf("it is %+v, want it to wait for charge", got)
	}
}
