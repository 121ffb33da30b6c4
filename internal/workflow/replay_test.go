package workflow

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
)

// twins starts two identical runs. The first records its inputs. The second is in a Replayer whose clock is 100 hours ahead.
func twins(t testing.TB, tasks string) (*Run, *Replayer) {
	t.Helper()
	p, err := Parse([]byte(header + "timeout: {after: PT10M}\ndo: " + tasks))
	if err != nil {
		t.Fatal(err)
	}
	input := Message{ContentType: "application/json", Data: []byte("1")}
	first, _ := p.Start("run", input)
	second, _ := p.Start("run", input)
	first.Record(true)
	return first, &Replayer{
		Run: second, Clock: func() time.Time { return epoch.Add(100 * time.Hour) }, Noted: func(byte, []byte) {}, Delivered: func(*Effect, Outcome) {},
	}
}

func follows(t *testing.T, p *Replayer) func(*Run, Step) {
	return func(r *Run, step Step) {
		t.Helper()
		if err := p.Replay(r.TakeTape()); err != nil || describe(p.Step) != describe(step) || !bytes.Equal(p.Run.Save(), r.Save()) {
			t.Fatalf("the replay gives %v, %s, %s\nwant %s, %s", err, describe(p.Step), p.Run.Save(), describe(step), r.Save())
		}
	}
}

func TestAReplayArrivesWhereTheRunWas(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		r, p := twins(t, randomTasks(rand.New(rand.NewPCG(seed, 0)), 2))
		(&world{now: epoch, advanced: follows(t, p)}).finish(r)
	}
}

func TestAReplayHasAllThatATaskCanReadOfAnAnswer(t *testing.T) {
	t.Parallel()
	fields := map[string]string{"set-cookie": "session", "location": "/\xff"}
	for _, form := range []string{"content", "raw", "response"} {
		for _, o := range []Outcome{
			{Status: 200, Header: fields, Message: Message{ContentType: "text/plain; charset=latin1", Data: []byte("\xe4")}},
			{Status: 200, Header: map[string]string{"content-encoding": "br"}, Message: Message{ContentType: "text/plain", Data: []byte("a")}},
			{Status: 302, Header: map[string]string{"location": "/b"}},
			{Status: 429, Header: fields, RetryAfter: time.Minute, Message: Message{Data: []byte("\xffslow")}},
			{Err: errors.New("refused")},
			{Err: errors.New("late"), TimedOut: true},
		} {
			r, p := twins(t, `[t: {try: [a: {call: http, with: {method: get, endpoint: "http://a/b%2F?c=d", headers: {x: z}, output: `+form+`}}],
				catch: {retry: {limit: {attempt: {count: 1}}}, do: [b: {set: '${ [$error, now] }'}]}}]`)
			w := &world{now: epoch, perform: func(e *Effect) Outcome { o.Request = e.Request; return o }}
			w.advanced = func(r *Run, step Step) {
				if form != "response" && bytes.Contains(r.tape.data, []byte("session")) {
					t.Errorf("with the output %s a cookie is on the tape", form)
				}
				follows(t, p)(r, step)
			}
			w.finish(r)
		}
	}
}

func TestAReplayHasTheTimesOfALongComputationAndOfAQueue(t *testing.T) {
	t.Parallel()
	r, p := twins(t, `[a: {set: '${ [now, ([range(900)] | add)] }'}, b: {timeout: {after: PT5S}, `+post("/", "[.[0] < now, now]")+`}]`)
	now := epoch
	clock := func() time.Time { now = now.Add(meter.TimeSlice); return now }
	step := r.Advance(clock)
	follows(t, p)(r, step)
	e := step.Effects[0]
	if !strings.HasPrefix(string(e.Request.Body), "[true") {
		t.Fatalf("the clock has not gone on: %s", e.Request.Body)
	}
	r.StopClock(e)
	r.StartClock(e, now, func() time.Duration { return time.Minute })
	now = now.Add(time.Minute)
	if follows(t, p)(r, r.Advance(clock)); len(p.Step.Effects) != 1 {
		t.Errorf("the call has ended: %s", describe(p.Step))
	}
}

func TestMailThatCameAfterTheTapeWasMadeDoesNotChangeThePast(t *testing.T) {
	t.Parallel()
	r, p := twins(t, `[race: {fork: {compete: true, branches: [a: {listen: {to: {one: {with: {type: a}}}}}, b: {wait: PT1M}]}},
		next: {listen: {to: {one: {with: {type: a}}}}}]`)
	at := func(d time.Duration) func() time.Time { return func() time.Time { return epoch.Add(d) } }
	follows(t, p)(r, r.Advance(at(0)))
	p.Run.Post(Mail{For: p.Step.Waits[0].Name, At: epoch, Event: "e", Message: Message{ContentType: "application/json", Data: []byte("7")}})
	if follows(t, p)(r, r.Advance(at(time.Minute))); !p.HasUnseenMail() {
		t.Fatal("the mail is gone")
	}
	p.Resume()
	if got := describe(p.Run.Advance(at(time.Minute))); got != "[7]" {
		t.Errorf("got %q, want the event at the second listen", got)
	}
}

func TestATapeOfAnotherRunOrHalfOfOneIsRefused(t *testing.T) {
	t.Parallel()
	r, _ := twins(t, "[a: {"+post("/", ".")+"}]")
	(&world{now: epoch}).finish(r)
	tape := r.TakeTape()
	if _, p := twins(t, "[b: {"+post("/", ".")+"}]"); !errors.Is(p.Replay(tape), ErrOtherWay) {
		t.Error("another task has taken the result")
	}
	for n := range tape {
		if _, p := twins(t, "[a: {"+post("/", ".")+"}]"); p.Replay(tape[:n]) == nil && p.Step.Output != nil {
			t.Errorf("%d of %d bytes end the run", n, len(tape))
		}
	}
}
