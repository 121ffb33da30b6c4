package channel_test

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
)

// withFields adds fields to a task.
func withFields(fields, task string) string { return "{" + fields + ", " + task[1:] }

// withCatch puts a task into a try, whose catch has some fields and calls the target "caught".
func withCatch(task, fields string) string {
	return "{try: [a: " + task + "], catch: {do: [c: " + callOf("caught") + "], " + fields + "}}"
}

func TestWhichFailuresAreRetriedBeforeACatch(t *testing.T) {
	const once, only400 = "sidestep.dev/repeatable: 'false'", "errors: {with: {status: 400}}"
	a, fails := callOf("a"), func(code int) func(*egress.Request) egress.Result { return status(code, "") }
	retry := func(fields, task string) string {
		return withFields("metadata: {sidestep.dev/retry: {"+fields+"}}", task)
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
		"another status is caught":     {withCatch(a, only400), fails(429), []time.Duration{10}, 1, 0},
		"a condition does not hold":    {withCatch(a, "when: $error.status == 400"), isAway, []time.Duration{10}, 1, 0},
		"a catch only retries others":  {"{try: [a: " + a + "], catch: {retry: {when: $error.status == 500}}}", fails(503), []time.Duration{10}, 1, 0},
		"a condition holds":            {withCatch(a, "when: $error.status == .n"), fails(503), nil, 1, 1},
		"an outer catch takes it":      {withCatch(withCatch(a, only400), ""), fails(503), nil, 1, 1},
		"500":                          {retry("retry: 3, backoffMax: PT30S", withCatch(a, "")), fails(500), []time.Duration{10, 20, 30}, 1, 1},
		"408":                          {retry("retry: 3, backoffDelay: PT2S, backoffPolicy: linear", a), fails(408), []time.Duration{2, 4, 6}, 1, 0},
		"no answer":                    {retry("", withCatch(a, "")), hangsUp, []time.Duration{10}, 1, 1},
		"404":                          {retry("retry: 3", withCatch(a, "")), fails(404), nil, 1, 1},
		"the innermost counts":         {retry("retry: 3", withCatch(retry("retry: 0", a), "")), fails(503), nil, 1, 1},
		"a busy server":                {retry("retry: 1", withCatch(a, "")), asks(0, true), []time.Duration{10}, 1, 1},
		"not repeatable":               {retry("retry: 3", withCatch(withFields("metadata: {"+once+"}", a), "")), fails(503), nil, 1, 1},
		"not repeatable, but asked to": {withFields("metadata: {sidestep.dev/retry: {retry: 1}, "+once+"}", a), fails(503), []time.Duration{10}, 1, 0},
		"Retry-After":                  {a, asks(time.Minute, false), []time.Duration{60}, 1, 0},
		"Retry-After of a day":         {a, asks(24*time.Hour, false), []time.Duration{3600}, 1, 0},
		"retryAfterMax":                {retry("retryAfterMax: PT30S", a), asks(time.Minute, false), []time.Duration{30}, 1, 0},
		"Retry-After in a catch":       {withRetry(a), asks(time.Minute, false), []time.Duration{60}, 2, 0},
		"Retry-After and a timeout":    {withCatch(withFields("timeout: {after: PT30S}", a), "errors: {with: {status: 408}}"), asks(time.Minute, false), nil, 1, 1},
	} {
		bubble(t, name, func(t *testing.T) {
			w, keys := newPayloadWorld(t), map[string]bool{}
			defer w.stop()
			w.step("http://a", func(r *egress.Request) egress.Result {
				keys[r.IdempotencyKey] = true
				return tt.answer(r)
			})
			w.step("http://caught", accept)
			c := workflowChannel(t, "ns", "c0", "t: "+tt.task, "a", "caught")
			c.Subscriptions[0].Policy = egress.Policy{Retry: 1, Delay: 10 * time.Second}
			w.apply(c)
			w.publish("c0", inputOf("1", `{"n": 503}`))
			for _, pause := range append(tt.pauses, 60) {
				w.sleep(2 * pause * time.Second)
			}
			calls := w.called("http://a")
			if w.wantCalls("http://caught", tt.caught); len(calls) != len(tt.pauses)+1 || len(keys) != tt.keys {
				t.Fatalf("got %d calls with %d keys", len(calls), len(keys))
			}
			for i, want := range tt.pauses {
				if got := calls[i+1].at.Sub(calls[i].at); got < want*999*time.Millisecond || got > want*1200*time.Millisecond {
					t.Errorf("pause %d is %v, want %d s", i, got, want)
				}
			}
		})
	}
}

func TestAWaitForAPlaceFailsNoCall(t *testing.T) {
	timed := func(after, task string) string { return withFields("timeout: {after: "+after+"}", task) }
	wide := func(task string) string {
		return "{metadata: {sidestep.dev/parallel: 12}, for: {in: '[range(12)]'}, do: [a: " + task + "]}"
	}
	a := callOf("a")
	for name, tt := range map[string]struct {
		task         string
		runs, places int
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
		bubble(t, name, func(t *testing.T) {
			var sent, caught atomic.Int64
			client := egress.New(egress.Config{
				MaxConnsPerHost: tt.places,
				Proxy:           func(*http.Request) (*url.URL, error) { return nil, nil },
				Dial: func(_ context.Context, _, address string) (net.Conn, error) {
					if strings.HasPrefix(address, "caught") {
						return answersAfter(0, &caught), nil
					}
					return answersAfter(tt.takes, &sent), nil
				},
			})
			defer client.Close()
			w := newPayloadWorld(t, func(c *channel.Config) { c.Sender = client })
			defer w.stop()
			c := workflowChannel(t, "ns", "c0", "t: "+withCatch(tt.task, ""), "a", "caught")
			c.Subscriptions[0].Policy.Timeout = time.Hour
			w.apply(c)
			for i := range tt.runs {
				w.publish("c0", inputOf(fmt.Sprint(i), "{}"))
			}
			if w.sleep(5 * max(tt.takes, time.Minute)); sent.Load() < tt.sent || caught.Load() != tt.caught {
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
