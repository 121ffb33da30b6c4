package ingress_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/ingress"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// asking returns a fixture whose step promises a callback within the given time, with fields as extra response headers. The
// returned function posts an event and returns the callback path. The returned channel receives the answers sent to the step's
// reply address.
func asking(t *testing.T, within string, fields ...string) (f *fixture, link func() string, went <-chan string) {
	t.Helper()
	links, replies := make(chan string, 8), make(chan string, 8)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		data, _ := io.ReadAll(r.Body)
		if r.URL.Path == "/reply" {
			replies <- r.Header.Get("Ce-Answer") + ":" + string(data[:min(len(data), 8)])
			return
		}
		links <- r.Header.Get("Ce-Answerlink")
		w.Header().Set("Sidestep-Answer-Within", within)
		for i := 0; i < len(fields); i += 2 {
			w.Header().Set(fields[i], fields[i+1])
		}
		w.WriteHeader(http.StatusAccepted)
	}))
	t.Cleanup(server.Close)
	f = newFixture(t, withPayloads, func(s *setup) { s.bytes = 64 << 20 }).serve()
	if err := f.dispatcher.Tune(channel.Tuning{Threshold: threshold, MaxEventBytes: maxEvent, AnswerBase: "https://outside.example"}); err != nil {
		t.Fatal(err)
	}
	c := aChannel()
	c.Subscriptions = []*channel.Subscription{{
		UID: group, Namespace: "ns", Name: "a", Step: "<approve>", AnswersWithin: time.Hour,
		Subscriber: &egress.Target{URL: server.URL}, Reply: &channel.Destination{Target: egress.Target{URL: server.URL + "/reply"}},
	}}
	f.apply(c)
	return f, func() string {
		t.Helper()
		f.post("order", nil).want(t, http.StatusAccepted, "")
		path, ok := strings.CutPrefix(next(t, links), "https://outside.example")
		if !ok {
			t.Fatalf("the link is %q", path)
		}
		return path
	}, replies
}

func next(t *testing.T, from <-chan string) string {
	t.Helper()
	select {
	case s := <-from:
		return s
	case <-time.After(testTimeout):
		t.Fatal("nothing came")
		return ""
	}
}

// at returns an option that sets a request's path. If event is false, the option also removes the event's headers.
func at(path string, event bool) func(*http.Request) {
	return func(r *http.Request) {
		if r.URL.Path, r.URL.RawQuery, _ = strings.Cut(path, "?"); !event {
			r.Header = http.Header{}
		}
	}
}

func TestOnlyAPostAnswersAndTwiceIsOnce(t *testing.T) {
	f, link, went := asking(t, "")
	path := link() + "?utm_source=mail&answer=Zustimmen+gr%C3%BCn"
	page := f.get(path)
	page.want(t, http.StatusOK, "", "&lt;approve&gt; waits", `<form method="post"><button>Zustimmen grün</button>`)
	if h := page.header; !strings.HasPrefix(h.Get("Content-Type"), "text/html") || !strings.Contains(h.Get("Content-Security-Policy"), "frame-ancestors 'none'") {
		t.Errorf("the page has the header %v", h)
	}
	f.post("", at(path, false)).want(t, http.StatusAccepted, "", "the flow goes on")
	if got := next(t, went); got != "Zustimmen%20gr%C3%BCn:order" {
		t.Errorf("the reply got %q", got)
	}
	f.post("other", at(path, true)).want(t, http.StatusOK, "", "answered already")
	if a := f.get(path); !strings.Contains(a.text, "answered already") || strings.Contains(a.text, "<button>") {
		t.Errorf("the page says %q", a.text)
	}

	f.post(strings.Repeat("large", threshold), at(link(), true)).want(t, http.StatusAccepted, "")
	if got := next(t, went); got != ":largelar" {
		t.Errorf("the reply got %q", got)
	}
}

func TestAWrongAnswerChangesNothing(t *testing.T) {
	f, link, went := asking(t, "")
	path := link()
	for _, wrong := range []string{path[:len(path)-1], path + "A", "/_answer/", "/_answer/../ns/a", path + "/../../ns/a"} {
		f.post("it", at(wrong, true)).want(t, http.StatusNotFound, "", "no link to answer with")
	}
	f.post("", at(path+"?answer=%3Cb%3E", false)).want(t, http.StatusBadRequest, "", "want up to 64 letters")
	f.post(`{"ok": true}`, at(path, false)).want(t, http.StatusBadRequest, "", "want the answer as a CloudEvent")
	f.post("right", at(path, true)).want(t, http.StatusAccepted, "")
	if got := next(t, went); got != ":right" {
		t.Errorf("the reply got %q", got)
	}
}

func TestALinkSaysWhenItsTimeIsUp(t *testing.T) {
	f, link, _ := asking(t, "1s")
	path := link()
	await.For(f.t, "time to be up", func() bool { return f.get(path).status == http.StatusGone })
	f.post("it", at(path, true)).want(t, http.StatusGone, "", "no longer waits")
}

func TestAChoiceIsReadInAnyScriptOrIsRefused(t *testing.T) {
	f, link, went := asking(t, "")
	path := link()
	for _, query := range []string{"?answer=100%", "?utm=1&answer=yes;no"} {
		f.post("", at(path+query, false)).want(t, http.StatusBadRequest, "", "the answer in the link")
	}
	f.post("<any text>", func(r *http.Request) {
		at(path, true)(r)
		r.Header.Set("Ce-Type", "dev.sidestep.choice")
	}).want(t, http.StatusBadRequest, "", "Sidestep's own")
	yes := url.QueryEscape("हाँ")
	f.post("", at(path+"?utm=%&answer="+yes, false)).want(t, http.StatusAccepted, "")
	if got := next(t, went); got != yes+":order" {
		t.Errorf("the reply got %q", got)
	}
}

func TestARedirectedLinkKeepsItsMethodAndChoice(t *testing.T) {
	f, link, went := asking(t, "")
	former := newFixture(t)
	former.handler.AdmitLink = func() error { return ingress.Redirect(f.url, "not here") }
	former.serve().post("", at(link()+"?answer=yes", false)).want(t, http.StatusAccepted, "", "the flow goes on")
	if got := next(t, went); got != "yes:order" {
		t.Errorf("the reply got %q", got)
	}
}
