package workflows_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// bank is a step that charges once for each idempotency key, and answers 409 while that charge is in progress.
type bank struct {
	first func(*egress.Request) egress.Result // handles the very first request
	takes time.Duration                       // how long the first charge stays in progress

	mu        sync.Mutex
	done      map[string]time.Time
	conflicts int
}

func (b *bank) serve(q *egress.Request) egress.Result {
	b.mu.Lock()
	done, known := b.done[q.IdempotencyKey]
	answer := Accept
	switch {
	case b.done == nil:
		b.done, answer = map[string]time.Time{q.IdempotencyKey: time.Now().Add(b.takes)}, b.first
	case !known:
		b.done[q.IdempotencyKey] = time.Now()
	case time.Now().Before(done):
		b.conflicts, answer = b.conflicts+1, Status(409, "")
	}
	b.mu.Unlock()
	return answer(q)
}

// charges returns how many keys and conflicts the bank has seen.
func (b *bank) charges() (keys, conflicts int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.done), b.conflicts
}

// bankWorld starts a run that executes the given tasks and then calls "end". The tasks may call the targets "bank" and "quick".
func bankWorld(t *testing.T, b *bank, tasks string) (*PayloadWorld, *channel.Channel) {
	w := NewPayloadWorld(t)
	w.World.Step("http://bank", b.serve)
	w.Step("http://quick", Accept)
	w.Step("http://end", Accept)
	c := WorkflowChannel(t, "ns", "pay", tasks+", end: "+CallOf("end"), "bank", "quick", "end")
	c.Subscriptions[0].Policy.Retry = 2
	w.Apply(c)
	w.Publish("pay", InputOf("1", "{}"))
	return w, c
}

func TestConflict_ARunRetriesA409OnlyIfAnEarlierCallMayStillRun(t *testing.T) {
	charge := CallOf("bank")
	for name, tt := range map[string]struct {
		task       string
		first      func(*egress.Request) egress.Result
		takes      time.Duration
		keys, ends int
		waits      bool
	}{
		"a broken connection":    {charge, HangsUp, 55 * time.Second, 1, 1, true},
		"a reset at a proxy":     {charge, Status(503, "upstream connect error or disconnect/reset before headers"), 55 * time.Second, 1, 1, true},
		"within a try":           {WithRetry(charge), ConflictAfterResending, 55 * time.Second, 1, 1, true},
		"beside a rival":         {"{fork: {compete: true, branches: [a: " + charge + ", b: {wait: PT5H}]}}", ConflictAfterResending, 55 * time.Second, 1, 1, true},
		"in the mailbox":         {"{fork: {compete: true, branches: [a: " + charge + ", b: {listen: {to: {any: []}}}]}}", ConflictAfterResending, 55 * time.Second, 1, 1, true},
		"for more than a minute": {charge, HangsUp, 65 * time.Second, 1, 0, true},
		"after a refusal":        {charge, Status(503, "busy"), 55 * time.Second, 1, 0, false},
		"after no connection":    {charge, IsDown, 55 * time.Second, 1, 0, false},
		"at the first attempt":   {WithRetry(charge), Status(409, ""), 55 * time.Second, 2, 1, false},
	} {
		Bubble(t, name, func(t *testing.T) {
			b := &bank{first: tt.first, takes: tt.takes}
			w, c := bankWorld(t, b, "charge: "+tt.task)
			defer func() { w.Stop() }()
			w.Sleep(20 * time.Second)
			w.Restart([]*channel.Channel{c})
			w.Sleep(time.Hour)
			keys, conflicts := b.charges()
			if ends := len(w.Called("http://end")); keys != tt.keys || ends != tt.ends || conflicts > 1 != tt.waits || conflicts > 25 {
				t.Errorf("got %d keys, %d conflicts and %d ends", keys, conflicts, ends)
			}
		})
	}
}

func TestConflict_ARunRetriesA409AfterACrash(t *testing.T) {
	for name, before := range map[string]string{
		"at its first call": "",
		"at a later call":   "a: " + CallOf("quick") + ", ",
		"after a sleep":     "a: {wait: PT5M}, ",
		"after its mailbox": "a: {fork: {compete: true, branches: [a: {wait: PT5M}, b: {listen: {to: {any: []}}}]}}, ",
	} {
		for repeatable, metadata := range map[bool]string{true: "", false: "sidestep.dev/repeatable: 'false', sidestep.dev/retry: {retry: 1}"} {
			Bubble(t, fmt.Sprint(name, ", repeatable: ", repeatable), func(t *testing.T) {
				called, killed := make(chan struct{}), make(chan struct{})
				b := &bank{takes: 50 * time.Second, first: func(q *egress.Request) egress.Result {
					close(called)
					<-killed
					return Accept(q)
				}}
				w, c := bankWorld(t, b, fmt.Sprintf(`%scharge: {metadata: {%s}, do: [a: %s]}`, before, metadata, WithRetry(CallOf("bank"))))
				defer func() { w.Stop() }()
				<-called
				w.Sleep(time.Second)
				time.AfterFunc(time.Millisecond, func() { close(killed) })
				w.CrashAndStart(c)
				w.Sleep(time.Hour)
				if keys, conflicts := b.charges(); keys != 1 || conflicts < 2 || len(w.Called("http://end")) != 1 {
					t.Errorf("got %d keys, %d conflicts and %d ends", keys, conflicts, len(w.Called("http://end")))
				}
			})
		}
	}
}

func TestConflict_ARedrivenRunRetriesA409AfterATimeout(t *testing.T) {
	slow := func(q *egress.Request) egress.Result {
		time.Sleep(2 * time.Second)
		return HangsUp(q)
	}
	for name, tasks := range map[string]string{
		"it begins anew":       "a: {timeout: {after: PT1S}, do: [a: " + CallOf("bank") + "]}",
		"it goes on":           "a: " + CallOf("quick") + ", b: {timeout: {after: PT1S}, do: [a: " + CallOf("bank") + "]}",
		"it is not repeatable": "a: {metadata: {sidestep.dev/repeatable: 'false'}, do: [a: " + CallOf("bank") + "]}",
	} {
		Bubble(t, name, func(t *testing.T) {
			b := &bank{first: slow, takes: 10500 * time.Millisecond}
			w, _ := bankWorld(t, b, tasks)
			defer w.Stop()
			w.Sleep(10 * time.Second)
			w.RedriveAll()
			w.Sleep(time.Hour)
			if keys, conflicts := b.charges(); keys != 1 || conflicts == 0 || len(w.Called("http://end")) != 1 {
				t.Errorf("got %d keys, %d conflicts and %d ends", keys, conflicts, len(w.Called("http://end")))
			}
		})
	}
}

func TestConflict_A409IsFinalAMinuteAfterACrash(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		b := &bank{first: Status(409, ""), takes: time.Hour}
		w, c := bankWorld(t, b, "a: {wait: PT0.5S}, b: {wait: PT2M}, charge: "+CallOf("bank"))
		defer func() { w.Stop() }()
		w.Sleep(100 * time.Millisecond)
		w.CrashAndStart(c)
		w.Sleep(time.Hour)
		w.WantCalls("http://bank", 1)
	})
}

func TestConflict_AStepWithoutRetriesStillRetriesA409AfterACrash(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		w.World.Step("http://s0", AtWork(func(q *egress.Request) egress.Result {
			time.Sleep(2 * time.Second)
			return Accept(q)
		}, 50*time.Second))
		w.Step("http://dls", Accept)
		c := Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { ToSink(s) })[0]
		w.Apply(c)
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Second)
		w.CrashAndStart(c)
		w.Sleep(time.Hour)
		if w.WantCalls("http://dls", 0); len(w.Called("http://s0")) < 3 {
			t.Errorf("the step was called %d times", len(w.Called("http://s0")))
		}
	})
}

func TestConflict_A409AfterAMereSleepGetsNoExtraRetries(t *testing.T) {
	Bubble(t, "a run", func(t *testing.T) {
		w, _ := bankWorld(t, &bank{first: Status(409, ""), takes: time.Hour}, "a: {wait: PT10S}, b: {wait: PT5M}, charge: "+CallOf("bank"))
		defer w.Stop()
		w.Sleep(time.Hour)
		w.WantCalls("http://bank", 1)
	})
	Bubble(t, "an event", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", Status(409, ""))
		w.Apply(Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Policy.Retry = 12 })...)
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Hour)
		w.WantCalls("http://s0", 13)
	})
}
