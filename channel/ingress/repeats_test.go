package ingress_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/ingress"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// charging returns a fixture with one step. edit() modifies the step's channel. wantCalls asserts how often the step was called.
func charging(t *testing.T, step http.HandlerFunc, edit func(*channel.Channel)) (f *fixture, wantCalls func(int64)) {
	t.Helper()
	var calls atomic.Int64
	f = answering(t, func(w http.ResponseWriter, r *http.Request) {
		calls.Add(1)
		step(w, r)
	})
	v := f.dispatcher.Hold()
	c := aChannel()
	c.Subscriptions = v.ByName("ns", "a").Subscriptions
	v.Release()
	edit(c)
	f.apply(c)
	return f, func(n int64) {
		t.Helper()
		await.For(f.t, "all records to be settled", func() bool {
			lag, err := f.memory.Lag(t.Context(), "ns/a", group)
			return err == nil && lag.Records == 0
		})
		if got := calls.Load(); got != n {
			t.Errorf("the step was called %d times, want %d", got, n)
		}
	}
}

func deduplicating(c *channel.Channel) { c.Deduplicate = time.Hour }

func (a answer) wantRepeat(t *testing.T, want bool) answer {
	t.Helper()
	if got := a.header.Get(ingress.RepeatHeader) == "true"; got != want {
		t.Errorf("the response %d says that it is a repeat: %t, want %t", a.status, got, want)
	}
	return a
}

func TestPostsOfOneIDAtOnceAreOneRunWithOneAnswer(t *testing.T) {
	f, wantCalls := charging(t, echo, deduplicating)
	var all sync.WaitGroup
	var firsts atomic.Int64
	for range 16 {
		all.Go(func() {
			a := f.post("it", headers("Prefer", "wait=20"))
			if a.status != http.StatusOK || a.text != "got it" {
				t.Errorf("got %d, %q", a.status, a.text)
			}
			if a.header.Get(ingress.RepeatHeader) == "" {
				firsts.Add(1)
			}
		})
	}
	all.Wait()
	if wantCalls(1); firsts.Load() != 1 {
		t.Errorf("%d responses are no repeats, want 1", firsts.Load())
	}
	f.post("it", nil).wantRepeat(t, true).want(t, http.StatusAccepted, "")
	f.post("it", func(r *http.Request) { r.Header.Set("Ce-Source", "/other") }).wantRepeat(t, false)
	wantCalls(2)
	f.wantWaiting(0)
	f.wantBudgetFree()
}

func TestAGuessedIDOpensNoAnswer(t *testing.T) {
	f, wantCalls := charging(t, echo, deduplicating)
	f.handler.Admit = func(context.Context, *channel.Channel, string) (func(*event.Event) error, error) { return nil, nil }
	as := func(subject string, more ...string) func(*http.Request) {
		claims := base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"sub": %q}`, subject))
		return headers(append(more, "Prefer", "wait=20", "Authorization", "Bearer e30."+claims+".signature")...)
	}
	f.post("it", as("shop", ingress.TokenHeader, token)).wantRepeat(t, false).want(t, http.StatusOK, "", "got it")
	f.post("other data", as("shop")).wantRepeat(t, true).want(t, http.StatusConflict, "", "another id")
	f.post("it", as("stranger")).want(t, http.StatusConflict, "")
	f.post("it", as("shop")).want(t, http.StatusOK, "", "got it")
	f.post("other data", as("shop", ingress.TokenHeader, token)).wantRepeat(t, true).want(t, http.StatusOK, "", "got it")
	wantCalls(1)
}

func TestTheLocationOfARepeatFollowsTheFirstRun(t *testing.T) {
	step, release := held()
	f, wantCalls := charging(t, step, deduplicating)
	defer release()
	first := make(chan answer)
	go func() { first <- f.post("it", headers("Prefer", "wait=20")) }()
	f.observed(1)
	location := f.post("it", headers("Prefer", "wait=0")).wantRepeat(t, true).header.Get("Location")
	f.get(location).want(t, http.StatusAccepted, "1")
	release()
	(<-first).want(t, http.StatusOK, "", "got it")
	f.get(location, "Prefer", "wait=20").want(t, http.StatusOK, "", "got it")
	wantCalls(1)
}

func TestARepeatHearsThatTheFirstRunHadNoCaller(t *testing.T) {
	f, wantCalls := charging(t, echo, deduplicating)
	f.post("it", nil)
	f.post("it", headers("Prefer", "wait=20")).wantRepeat(t, true).want(t, http.StatusAccepted, "", "nobody asked")
	f.post("it", headers(ingress.TokenHeader, token)).want(t, http.StatusConflict, "", "nobody asked")
	wantCalls(1)
	f.wantWaiting(0)
}

func TestOneTokenWithOneIDIsOneRunWithoutASetting(t *testing.T) {
	f, wantCalls := charging(t, echo, func(*channel.Channel) {})
	for _, repeat := range []bool{false, true} {
		f.post("it", headers(ingress.TokenHeader, token, "Prefer", "wait=20")).wantRepeat(t, repeat).want(t, http.StatusOK, "", "got it")
	}
	wantCalls(1)
	f.post("it", headers(ingress.TokenHeader, token+"2")).wantRepeat(t, false)
	f.post("it", nil).wantRepeat(t, false)
	wantCalls(3)
}

func TestEventsWaitWhileNobodyCanSayWhetherTheyAreRepeats(t *testing.T) {
	f, wantCalls := charging(t, echo, deduplicating)
	f.payloads.Down(claimcheck.ErrUnavailable)
	f.post("it", nil).want(t, http.StatusAccepted, "")
	f.post("it", headers("Prefer", "wait=20")).want(t, http.StatusServiceUnavailable, "5", "still runs once")
	f.wantStored(2)
	f.payloads.Down(nil)
	wantCalls(1)
}

func TestDeduplicateWithoutAPayloadStoreRefusesEvents(t *testing.T) {
	f, c := newFixture(t).serve(), aChannel()
	deduplicating(c)
	f.apply(c)
	f.post("it", nil).want(t, http.StatusServiceUnavailable, "1", "needs a payload store")
	f.wantStored(0)
}

func TestAChannelWithoutAnswersGivesNone(t *testing.T) {
	f, wantCalls := charging(t, echo, func(c *channel.Channel) { c.NoAnswers = true })
	f.post("it", headers("Prefer", "wait=20")).want(t, http.StatusAccepted, "", "gives no answers")
	f.post("it", headers(ingress.TokenHeader, token)).want(t, http.StatusBadRequest, "", "gives no answers")
	wantCalls(1)
}

func TestStoredAnswersLeaveRoomForEvents(t *testing.T) {
	large := bytesOf(1, 10*threshold)
	f, wantCalls := charging(t, func(w http.ResponseWriter, _ *http.Request) {
		answerWith(w, "text/plain", large[:threshold/2])
	}, func(*channel.Channel) {})
	const events, quota = 100, 40 * threshold
	if err := f.dispatcher.Tune(channel.Tuning{Threshold: threshold, MaxEventBytes: maxEvent, PayloadQuota: 1}); err != nil {
		t.Fatal(err)
	}
	await.For(f.t, "the quota to count", func() bool { return f.room.Room("ns", 2) != nil })
	f.room.SetQuota(quota)
	await.For(f.t, "the quota to grow", func() bool { return f.room.Room("ns", 2) == nil })
	accepted := int64(0)
	for i := range events {
		if f.post("small", headers(ingress.TokenHeader, fmt.Sprint(token, i), "Prefer", "wait=20")).status != http.StatusServiceUnavailable {
			accepted++
		}
	}
	if wantCalls(accepted); accepted == 0 || accepted == events {
		t.Errorf("%d of %d events with a token were accepted", accepted, events)
	}
	f.post(string(large), nil).want(t, http.StatusAccepted, "")
}
