package channel_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

// bank charges once for each key, and says 409 while it does.
type bank struct {
	first func(*egress.Request) egress.Result // ends its very first request
	takes time.Duration                       // that request's work

	mu        sync.Mutex
	done      map[string]time.Time
	conflicts int
}

func (b *bank) serve(q *egress.Request) egress.Result {
	b.mu.Lock()
	done, known := b.done[q.IdempotencyKey]
	answer := accept
	switch {
	case b.done == nil:
		b.done, answer = map[string]time.Time{q.IdempotencyKey: time.Now().Add(b.takes)}, b.first
	case !known:
		b.done[q.IdempotencyKey] = time.Now()
	case time.Now().Before(done):
		b.conflicts, answer = b.conflicts+1, status(409, "")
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

// bankWorld runs a workflow with the targets bank, quick and end, of which it calls the last after the tasks.
func bankWorld(t *testing.T, b *bank, tasks string) (*payloadWorld, *channel.Channel) {
	w := newPayloadWorld(t)
	w.world.step("http://bank", b.serve)
	w.step("http://quick", accept)
	w.step("http://end", accept)
	c := workflowChannel(t, "ns", "pay", tasks+", end: "+callOf("end"), "bank", "quick", "end")
	c.Subscriptions[0].Policy.Retry = 2
	w.apply(c)
	w.publish("pay", inputOf("1", "{}"))
	return w, c
}

func (w *payloadWorld) crash() {
	w.backend.(*membackend.Backend).Kill()
	dead, cancel := context.WithCancel(context.Background())
	cancel()
	_ = w.d.Close(dead)
	w.backend = w.store.Connect()
}

func (w *payloadWorld) crashAndStart(c *channel.Channel) {
	w.crash()
	w.start(func(c *channel.Config) { c.Claims = w.claims })
	w.apply(c)
}

func withRetry(task string) string {
	return "{try: [a: " + task + "], catch: {retry: {limit: {attempt: {count: 1}}}}}"
}

func TestARunWaitsForAKeyOnlyIfAnAttemptMayBeAtWork(t *testing.T) {
	charge := callOf("bank")
	for name, tt := range map[string]struct {
		task       string
		first      func(*egress.Request) egress.Result
		takes      time.Duration
		keys, ends int
		waits      bool
	}{
		"a broken connection":    {charge, hangsUp, 55 * time.Second, 1, 1, true},
		"a reset at a proxy":     {charge, status(503, "upstream connect error or disconnect/reset before headers"), 55 * time.Second, 1, 1, true},
		"within a try":           {withRetry(charge), conflictAfterResending, 55 * time.Second, 1, 1, true},
		"beside a rival":         {"{fork: {compete: true, branches: [a: " + charge + ", b: {wait: PT5H}]}}", conflictAfterResending, 55 * time.Second, 1, 1, true},
		"in the mailbox":         {"{fork: {compete: true, branches: [a: " + charge + ", b: {listen: {to: {any: []}}}]}}", conflictAfterResending, 55 * time.Second, 1, 1, true},
		"for more than a minute": {charge, hangsUp, 65 * time.Second, 1, 0, true},
		"after a refusal":        {charge, status(503, "busy"), 55 * time.Second, 1, 0, false},
		"after no connection":    {charge, isAway, 55 * time.Second, 1, 0, false},
		"at the first attempt":   {withRetry(charge), status(409, ""), 55 * time.Second, 2, 1, false},
	} {
		bubble(t, name, func(t *testing.T) {
			b := &bank{first: tt.first, takes: tt.takes}
			w, c := bankWorld(t, b, "charge: "+tt.task)
			defer func() { w.stop() }()
			w.sleep(20 * time.Second)
			w.startAnew([]*channel.Channel{c})
			w.sleep(time.Hour)
			keys, conflicts := b.charges()
			if ends := len(w.called("http://end")); keys != tt.keys || ends != tt.ends || conflicts > 1 != tt.waits || conflicts > 25 {
				t.Errorf("got %d keys, %d conflicts and %d ends", keys, conflicts, ends)
			}
		})
	}
}

func TestARunWaitsForAKeyThatWasAtWorkInACrash(t *testing.T) {
	for name, before := range map[string]string{
		"at its first call": "",
		"at a later call":   "a: " + callOf("quick") + ", ",
		"after a sleep":     "a: {wait: PT5M}, ",
		"after its mailbox": "a: {fork: {compete: true, branches: [a: {wait: PT5M}, b: {listen: {to: {any: []}}}]}}, ",
	} {
		for repeatable, metadata := range map[bool]string{true: "", false: "sidestep.dev/repeatable: 'false', sidestep.dev/retry: {retry: 1}"} {
			bubble(t, fmt.Sprint(name, ", repeatable: ", repeatable), func(t *testing.T) {
				called, killed := make(chan struct{}), make(chan struct{})
				b := &bank{takes: 50 * time.Second, first: func(q *egress.Request) egress.Result {
					close(called)
					<-killed
					return accept(q)
				}}
				w, c := bankWorld(t, b, fmt.Sprintf(`%scharge: {metadata: {%s}, do: [a: %s]}`, before, metadata, withRetry(callOf("bank"))))
				defer func() { w.stop() }()
				<-called
				w.sleep(time.Second)
				time.AfterFunc(time.Millisecond, func() { close(killed) })
				w.crashAndStart(c)
				w.sleep(time.Hour)
				if keys, conflicts := b.charges(); keys != 1 || conflicts < 2 || len(w.called("http://end")) != 1 {
					t.Errorf("got %d keys, %d conflicts and %d ends", keys, conflicts, len(w.called("http://end")))
				}
			})
		}
	}
}

func TestARedrivenRunWaitsForAKeyThatHasTimedOut(t *testing.T) {
	slow := func(q *egress.Request) egress.Result {
		time.Sleep(2 * time.Second)
		return hangsUp(q)
	}
	for name, tasks := range map[string]string{
		"it begins anew":       "a: {timeout: {after: PT1S}, do: [a: " + callOf("bank") + "]}",
		"it goes on":           "a: " + callOf("quick") + ", b: {timeout: {after: PT1S}, do: [a: " + callOf("bank") + "]}",
		"it is not repeatable": "a: {metadata: {sidestep.dev/repeatable: 'false'}, do: [a: " + callOf("bank") + "]}",
	} {
		bubble(t, name, func(t *testing.T) {
			b := &bank{first: slow, takes: 10500 * time.Millisecond}
			w, _ := bankWorld(t, b, tasks)
			defer w.stop()
			w.sleep(10 * time.Second)
			w.redriveAll()
			w.sleep(time.Hour)
			if keys, conflicts := b.charges(); keys != 1 || conflicts == 0 || len(w.called("http://end")) != 1 {
				t.Errorf("got %d keys, %d conflicts and %d ends", keys, conflicts, len(w.called("http://end")))
			}
		})
	}
}

func TestAMinuteAfterACrashA409IsAnAnswerAgain(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		b := &bank{first: status(409, ""), takes: time.Hour}
		w, c := bankWorld(t, b, "a: {wait: PT0.5S}, b: {wait: PT2M}, charge: "+callOf("bank"))
		defer func() { w.stop() }()
		w.sleep(100 * time.Millisecond)
		w.crashAndStart(c)
		w.sleep(time.Hour)
		w.wantCalls("http://bank", 1)
	})
}

func TestAStepWithoutRetriesWaitsForAKeyThatWasAtWorkInACrash(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer func() { w.stop() }()
		w.world.step("http://s0", atWork(func(q *egress.Request) egress.Result {
			time.Sleep(2 * time.Second)
			return accept(q)
		}, 50*time.Second))
		w.step("http://dls", accept)
		c := sequence(1, channel.Always, func(_ int, s *channel.Subscription) { toSink(s) })[0]
		w.apply(c)
		w.publish("c0", ev("1"))
		w.sleep(time.Second)
		w.crashAndStart(c)
		w.sleep(time.Hour)
		if w.wantCalls("http://dls", 0); len(w.called("http://s0")) < 3 {
			t.Errorf("the step was called %d times", len(w.called("http://s0")))
		}
	})
}

func TestARecordThatHasOnlySleptIsNotInDoubt(t *testing.T) {
	bubble(t, "a run", func(t *testing.T) {
		w, _ := bankWorld(t, &bank{first: status(409, ""), takes: time.Hour}, "a: {wait: PT10S}, b: {wait: PT5M}, charge: "+callOf("bank"))
		defer w.stop()
		w.sleep(time.Hour)
		w.wantCalls("http://bank", 1)
	})
	bubble(t, "an event", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", status(409, ""))
		w.apply(sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Policy.Retry = 12 })...)
		w.publish("c0", ev("1"))
		w.sleep(time.Hour)
		w.wantCalls("http://s0", 13)
	})
}
