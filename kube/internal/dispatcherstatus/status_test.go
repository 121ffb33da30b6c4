package dispatcherstatus

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeTable implements Table with values that the test sets.
type fakeTable struct {
	epoch, observed uint64
	broken          map[string]error
}

func (f *fakeTable) Epoch() uint64    { return f.epoch }
func (f *fakeTable) Observed() uint64 { return f.observed }
func (f *fakeTable) ObservedOf(channels ...string) map[string]uint64 {
	of := make(map[string]uint64)
	for _, c := range channels {
		of[c] = f.observed
	}
	return of
}
func (f *fakeTable) Receiving(uid string) error  { return f.broken[uid] }
func (f *fakeTable) apply(r *Handler, e entries) { f.epoch++; r.Applied(f.epoch, e) }
func (f *fakeTable) applyObserved(r *Handler, e entries) {
	f.apply(r, e)
	f.observed = f.epoch
}

type entries = map[string]Entry

func one(uid string, subs map[string]int64) entries {
	return entries{"n/c": {UID: uid, Subscriptions: subs}}
}

// call queries the Handler over HTTP, as the controller does.
func call(t *testing.T, r *Handler) *Answer {
	t.Helper()
	s := httptest.NewServer(r)
	defer s.Close()
	a, err := Caller{Client: s.Client()}.Call(context.Background(), strings.TrimPrefix(s.URL, "http://"), &Call{Channels: []string{"n/c"}})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestASubscriptionIsThereOnlyOnceNothingWorksFromATableWithoutIt(t *testing.T) {
	f := &fakeTable{}
	r := NewHandler(f)
	want := func(part string) {
		t.Helper()
		why := call(t, r).Has("n/c", "u", "b", 2)
		if part == "" && why != "" || !strings.Contains(why, part) {
			t.Errorf("why is %q, want %q", why, part)
		}
	}
	want("does not know the channel")
	f.applyObserved(r, one("other", map[string]int64{"b": 2}))
	want("does not know the channel") // same name, different UID
	f.applyObserved(r, one("u", map[string]int64{"a": 1}))
	want("does not know the subscription")
	f.applyObserved(r, one("u", map[string]int64{"a": 1, "b": 1}))
	want("does not know the subscription") // the replica has an older generation
	f.apply(r, one("u", map[string]int64{"b": 2}))
	want("under way")
	f.observed = f.epoch
	want("")
	f.apply(r, one("u", map[string]int64{"b": 2})) // a new table in which this channel is unchanged
	want("")
	f.broken = map[string]error{"b": errors.New("the group is gone")}
	want("the group is gone")
}

func TestAChannelIsGoneOnlyOnceNothingWorksFromATableWithIt(t *testing.T) {
	f := &fakeTable{}
	r := NewHandler(f)
	f.applyObserved(r, one("u", map[string]int64{"a": 1, "b": 1}))
	if a := call(t, r); a.Without("n/c", "u", "") || a.Without("n/c", "u", "b") || a.Closed("n/c", "u") {
		t.Error("a channel in the table is said to be gone")
	}
	f.apply(r, one("u", map[string]int64{"a": 1}))
	if call(t, r).Without("n/c", "u", "b") {
		t.Error("a subscription is said to be gone while an older table is in use")
	}
	f.observed = f.epoch
	if a := call(t, r); !a.Without("n/c", "u", "b") || a.Without("n/c", "u", "a") {
		t.Error("the subscription that is gone is not said to be, or the other is")
	}
	f.apply(r, entries{"n/c": {UID: "u", Draining: true, Subscriptions: map[string]int64{"a": 1}}})
	if call(t, r).Closed("n/c", "u") {
		t.Error("closed while a table is in use in which it was open")
	}
	f.observed = f.epoch
	if !call(t, r).Closed("n/c", "u") {
		t.Error("not closed")
	}
	f.apply(r, entries{})
	if call(t, r).Without("n/c", "u", "") {
		t.Error("a channel is said to be gone while an older table is in use")
	}
	f.observed = f.epoch
	if !call(t, r).Without("n/c", "u", "") {
		t.Error("not gone")
	}
}

func TestWhatCannotBeAnsweredIsRefused(t *testing.T) {
	r := NewHandler(&fakeTable{})
	tests := []struct {
		method, body string
		want         int
	}{
		{http.MethodGet, "", http.StatusMethodNotAllowed},
		{http.MethodPost, "x", http.StatusBadRequest},
		{http.MethodPost, `{"channels":[` + strings.Repeat(`"a/b",`, MaxChannels) + `"a/b"]}`, http.StatusBadRequest},
		{http.MethodPost, `{"channels":["` + strings.Repeat("x", maxCallBytes) + `"]}`, http.StatusBadRequest},
		{http.MethodPost, `{"channels":["a/b"]}`, http.StatusOK},
	}
	for _, tt := range tests {
		w := httptest.NewRecorder()
		r.ServeHTTP(w, httptest.NewRequest(tt.method, Path, strings.NewReader(tt.body)))
		if w.Code != tt.want {
			t.Errorf("%s of %d bytes: %d, want %d", tt.method, len(tt.body), w.Code, tt.want)
		}
	}
}

func TestACallerSaysWhatWentWrong(t *testing.T) {
	s := httptest.NewServer(http.NotFoundHandler())
	defer s.Close()
	_, err := Caller{Client: s.Client()}.Call(context.Background(), strings.TrimPrefix(s.URL, "http://"), &Call{})
	if err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("got %v", err)
	}
}

func TestLoadIsToldToWhoAsksForIt(t *testing.T) {
	r := NewHandler(&fakeTable{})
	if a := r.Answer(&Call{Load: true}); a.Load != nil {
		t.Errorf("a replica that cannot tell says %+v", a.Load)
	}
	r.Load = func(bool) *Load { return &Load{Processor: time.Second, Waiting: -1} }
	s := httptest.NewServer(r)
	defer s.Close()
	for _, asked := range []bool{false, true} {
		a, err := Caller{Client: s.Client()}.Call(t.Context(), strings.TrimPrefix(s.URL, "http://"), &Call{Load: asked})
		if err != nil {
			t.Fatal(err)
		}
		if got := a.Load != nil && a.Load.Processor == time.Second && a.Load.Waiting == -1; got != asked {
			t.Errorf("asked %v: %+v", asked, a.Load)
		}
	}
}

// unread is the response to a client that reads nothing. A write blocks until its deadline.
type unread struct {
	*httptest.ResponseRecorder
	deadline time.Time
	blocked  *atomic.Int64
}

func (u *unread) SetWriteDeadline(at time.Time) error {
	u.deadline = at
	return nil
}

func (u *unread) Write([]byte) (int, error) {
	u.blocked.Add(1)
	defer u.blocked.Add(-1)
	time.Sleep(time.Until(u.deadline))
	return 0, context.DeadlineExceeded
}

func TestClientsThatDoNotReadHoldFewLargeAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, blocked := NewHandler(&fakeTable{}), new(atomic.Int64)
		ask := func(w http.ResponseWriter, name string) {
			r.ServeHTTP(w, httptest.NewRequest(http.MethodPost, Path, strings.NewReader(`{"channels": ["`+name+`"]}`)))
		}
		for range 3 * maxLargeCalls {
			go ask(&unread{ResponseRecorder: httptest.NewRecorder(), blocked: blocked}, strings.Repeat("<", largeCallBytes))
		}
		synctest.Wait()
		small := httptest.NewRecorder()
		if ask(small, "n/c"); blocked.Load() != maxLargeCalls || small.Code != http.StatusOK {
			t.Errorf("%d large answers are held, and a small request gets %d", blocked.Load(), small.Code)
		}
		time.Sleep(3 * callTimeout)
	})
}
