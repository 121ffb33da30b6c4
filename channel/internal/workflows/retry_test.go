package workflows_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestRetry_WhichFailuresAreRetriedBeforeACatch(t *testing.T) {
	const once, only400 = "sidestep.dev/repeatable: 'false'", "errors: {with: {status: 400}}"
	a, fails := CallOf("a"), func(code int) func(*egress.Request) egress.Result { return Status(code, "") }
	retry := func(fields, task string) string {
		return WithFields("metadata: {sidestep.dev/retry: {"+fields+"}}", task)
	}
	asks := func(pause time.Duration, busy bool) func(*egress.Request) egress.Result {
		return func(*egress.Request) egress.Result {
			return egress.Result{Status: 429, Err: egress.ErrStatus, RetryAfter: pause, Busy: busy}
		}
	}
	for name, tt := range map[string]struct {
		task         string
		answer       func(*egress.Request) egress.Result
		pauses       []time.Duration // in seconds
		keys, caught int
	}{
		"another status is caught":     {WithCatch(a, only400), fails(429), []time.Duration{10}, 1, 0},
		"a condition does not hold":    {WithCatch(a, "when: $error.status == 400"), IsDown, []time.Duration{10}, 1, 0},
		"a catch only retries others":  {"{try: [a: " + a + "], catch: {retry: {when: $error.status == 500}}}", fails(503), []time.Duration{10}, 1, 0},
		"a condition holds":            {WithCatch(a, "when: $error.status == .n"), fails(503), nil, 1, 1},
		"an outer catch takes it":      {WithCatch(WithCatch(a, only400), ""), fails(503), nil, 1, 1},
		"500":                          {retry("retry: 3, backoffMax: PT30S", WithCatch(a, "")), fails(500), []time.Duration{10, 20, 30}, 1, 1},
		"408":                          {retry("retry: 3, backoffDelay: PT2S, backoffPolicy: linear", a), fails(408), []time.Duration{2, 4, 6}, 1, 0},
		"no answer":                    {retry("", WithCatch(a, "")), HangsUp, []time.Duration{10}, 1, 1},
		"404":                          {retry("retry: 3", WithCatch(a, "")), fails(404), nil, 1, 1},
		"the innermost counts":         {retry("retry: 3", WithCatch(retry("retry: 0", a), "")), fails(503), nil, 1, 1},
		"a busy server":                {retry("retry: 1", WithCatch(a, "")), asks(0, true), []time.Duration{10}, 1, 1},
		"not repeatable":               {retry("retry: 3", WithCatch(WithFields("metadata: {"+once+"}", a), "")), fails(503), nil, 1, 1},
		"not repeatable, but asked to": {WithFields("metadata: {sidestep.dev/retry: {retry: 1}, "+once+"}", a), fails(503), []time.Duration{10}, 1, 0},
		"Retry-After":                  {a, asks(time.Minute, false), []time.Duration{60}, 1, 0},
		"Retry-After of a day":         {a, asks(24*time.Hour, false), []time.Duration{3600}, 1, 0},
		"retryAfterMax":                {retry("retryAfterMax: PT30S", a), asks(time.Minute, false), []time.Duration{30}, 1, 0},
		"Retry-After in a catch":       {WithRetry(a), asks(time.Minute, false), []time.Duration{60}, 2, 0},
		"Retry-After and a timeout":    {WithCatch(WithFields("timeout: {after: PT30S}", a), "errors: {with: {status: 408}}"), asks(time.Minute, false), nil, 1, 1},
	} {
		Bubble(t, name, func(t *testing.T) {
			w, keys := NewPayloadWorld(t), map[string]bool{}
			defer w.Stop()
			w.Step("http://a", func(r *egress.Request) egress.Result {
				keys[r.IdempotencyKey] = true
				return tt.answer(r)
			})
			w.Step("http://caught", Accept)
			c := WorkflowChannel(t, "ns", "c0", "t: "+tt.task, "a", "caught")
			c.Subscriptions[0].Policy = egress.Policy{Retry: 1, Delay: 10 * time.Second}
			w.Apply(c)
			w.Publish("c0", InputOf("1", `{"n": 503}`))
			for _, pause := range append(tt.pauses, 60) {
				w.Sleep(2 * pause * time.Second)
			}
			calls := w.Called("http://a")
			if w.WantCalls("http://caught", tt.caught); len(calls) != len(tt.pauses)+1 || len(keys) != tt.keys {
				t.Fatalf("got %d calls with %d keys", len(calls), len(keys))
			}
			for i, want := range tt.pauses {
				if got := calls[i+1].At.Sub(calls[i].At); got < want*999*time.Millisecond || got > want*1200*time.Millisecond {
					t.Errorf("pause %d is %v, want %d s", i, got, want)
				}
			}
		})
	}
}

func TestRetry_WaitingForASlotFailsNoCall(t *testing.T) {
	timed := func(after, task string) string { return WithFields("timeout: {after: "+after+"}", task) }
	wide := func(task string) string {
		return "{metadata: {sidestep.dev/parallel: 12}, for: {in: '[range(12)]'}, do: [a: " + task + "]}"
	}
	a := CallOf("a")
	for name, tt := range map[string]struct {
		task         string
		runs, slots  int
		takes        time.Duration
		sent, caught int64
	}{
		"many runs":                     {timed("PT5S", a), 20, 2, 3 * time.Second, 20, 0},
		"a timeout shorter than a wait": {timed("PT0.3S", a), 20, 1, 200 * time.Millisecond, 20, 0},
		"for a quarter of an hour":      {timed("PT6M", a), 4, 1, 5 * time.Minute, 4, 0},
		"more calls than a run makes":   {wide(wide(timed("PT5S", a))), 1, 1024, 3 * time.Second, 144, 0},
		"a server that is too slow":     {timed("PT2S", a), 5, 1, 3 * time.Second, 5, 5},
		"the timeout of an outer task":  {timed("PT2S", "{do: [a: "+a+"]}"), 3, 1, 1999 * time.Millisecond, 1, 2},
	} {
		Bubble(t, name, func(t *testing.T) {
			var sent, caught atomic.Int64
			client := egress.New(egress.Config{
				MaxConnsPerHost: tt.slots,
				Proxy:           func(*http.Request) (*url.URL, error) { return nil, nil },
				Dial: func(_ context.Context, _, address string) (net.Conn, error) {
					if strings.HasPrefix(address, "caught") {
						return answersAfter(0, &caught), nil
					}
					return answersAfter(tt.takes, &sent), nil
				},
			})
			defer client.Close()
			w := NewPayloadWorld(t, func(c *channel.Config) { c.Sender = client })
			defer w.Stop()
			c := WorkflowChannel(t, "ns", "c0", "t: "+WithCatch(tt.task, ""), "a", "caught")
			c.Subscriptions[0].Policy.Timeout = time.Hour
			w.Apply(c)
			for i := range tt.runs {
				w.Publish("c0", InputOf(fmt.Sprint(i), "{}"))
			}
			if w.Sleep(5 * max(tt.takes, time.Minute)); sent.Load() < tt.sent || caught.Load() != tt.caught {
				t.Errorf("%d calls were sent, and %d runs have failed", sent.Load(), caught.Load())
			}
		})
	}
}

// answersAfter returns a connection to a server that counts one request, and answers it after some time.
func answersAfter(d time.Duration, requests *atomic.Int64) net.Conn {
	ours, theirs := net.Pipe()
	go func() {
		defer theirs.Close()
		if r, err := http.ReadRequest(bufio.NewReader(theirs)); err == nil {
			_, _ = io.Copy(io.Discard, r.Body)
			requests.Add(1)
			time.Sleep(d)
			_, _ = io.WriteString(theirs, "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
		}
	}()
	return ours
}

func TestRetry_EachCallOfARunHasItsOwnAttempts(t *testing.T) {
	const busy = "busy: {for: {in: '${ [range(40)] }'}, do: [nap: {wait: PT2S}, b: %s]}"
	for name, beside := range map[string]string{
		"beside calls that succeed": fmt.Sprintf(busy, CallOf("b")),
		"beside a long call":        "slow: " + CallOf("slow"),
		"in the mailbox":            ListensVain + ", " + fmt.Sprintf(busy, CallOf("b")),
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.World.Step("http://a", Status(503, ""))
			w.World.Step("http://b", Accept)
			w.World.Step("http://slow", After(5*time.Minute, Accept))
			c := WorkflowChannel(t, "ns", "c0", "all: {fork: {branches: ["+CallsA+", "+beside+"]}}", "a", "b", "slow")
			c.Subscriptions[0].Policy = egress.Policy{Retry: 2, Delay: 10 * time.Second}
			w.Apply(c)
			w.Publish("c0", InputOf("1", "{}"))
			w.Sleep(10 * time.Minute)
			var pauses []time.Duration
			for calls := w.Called("http://a"); len(calls) > 1; calls = calls[1:] {
				pauses = append(pauses, calls[1].At.Sub(calls[0].At).Round(10*time.Second))
			}
			if got := fmt.Sprint(pauses); got != "[10s 20s]" {
				t.Errorf("the pauses between its attempts are %s", got)
			}
		})
	}
}

func TestRetry_TryNowRetriesARunsCall(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://a", Status(503, ""))
		c := WorkflowChannel(t, "ns", "c0", CallsA, "a")
		c.Subscriptions[0].Policy = egress.Policy{Retry: 5, Delay: time.Hour}
		w.Apply(c)
		w.Publish("c0", InputOf("1", "{}"))
		w.Sleep(time.Minute)
		_, err := w.Dispatcher.TryNow(t.Context(), func(*channel.Channel, *channel.Subscription) bool { return true })
		Check(err)
		w.Sleep(time.Minute)
		w.WantCalls("http://a", 2)
	})
}
