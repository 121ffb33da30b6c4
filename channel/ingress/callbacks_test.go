package ingress_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// plain sends a request without an event's headers.
func plain(method, path, contentType string) func(*http.Request) {
	return func(r *http.Request) {
		at(path, false)(r)
		r.Method = method
		r.Header.Set("Content-Type", contentType)
	}
}

// promised blocks until the dispatcher has processed the step's 202 responses and is waiting for the given number of callbacks.
func (f *fixture) promised(waits int) {
	f.t.Helper()
	await.For(f.t, "the step's 202", func() bool {
		return f.dispatcher.Joins(func(*channel.Channel, *channel.Subscription) bool { return true })[0].Keys == waits
	})
}

func TestJSONOrAFormIsTheAnswersData(t *testing.T) {
	f, link, went := asking(t, "")
	for _, c := range []struct{ method, query, contentType, body, want string }{
		{http.MethodPost, "", "application/json", `{"ok":1}`, `:{"ok":1}`},
		{http.MethodPut, "?answer=done", "application/vnd.job+json; charset=utf-8", `{"ok":2}`, `done:{"ok":2}`},
		{http.MethodPost, "", "application/x-www-form-urlencoded", "status=3", ":status=3"},
		{http.MethodPut, "", "application/json", `["` + strings.Repeat("large", threshold) + `"]`, `:["largel`},
	} {
		f.post(c.body, plain(c.method, link()+c.query, c.contentType)).want(t, http.StatusAccepted, "", "the flow goes on")
		if got := next(t, went); got != c.want {
			t.Errorf("the reply got %q, want %q", got, c.want)
		}
	}
}

func TestALinkTakesAFailureAndAWishForMoreTime(t *testing.T) {
	f, link, _ := asking(t, "10m")
	path := link()
	f.promised(1)
	for _, query := range []string{"?within=soon", "?within=1h&failed", "?failed=false", "?failed&answer=yes"} {
		f.post("", at(path+query, false)).want(t, http.StatusBadRequest, "", "want")
	}
	f.get(path+"?failed").want(t, http.StatusOK, "", "<button>Report failure")
	f.post("", at(path+"?within=30m", false)).want(t, http.StatusOK, "", "the flow waits until 20")
	f.post("out of\npaper", plain(http.MethodPut, path+"?failed", "text/plain")).want(t, http.StatusAccepted, "", "dead letter")
	await.For(f.t, "the dead letter", func() bool {
		all, _ := f.dispatcher.DeadLetters(t.Context(), channel.DeadLetterQuery{})
		return len(all) == 1 && all[0].Reason == "it has reported failure: out of paper"
	})
	f.post("", at(path+"?within=30m", false)).want(t, http.StatusOK, "", "answered already")
}

func TestALinkWithNamedChoicesTakesNothingElse(t *testing.T) {
	f, link, went := asking(t, "", "Sidestep-Answer-Choices", "approved, zur%C3%BCck", "Sidestep-Answer-Text", "Order 7:%0A1.500 %E2%82%AC <script>")
	path := link()
	f.promised(1)
	f.get(path).want(t, http.StatusOK, "", "Order 7:\n1.500 € &lt;script&gt;</blockquote>",
		`action="?answer=approved"><button>approved<`, `action="?answer=zur%C3%BCck"><button>zurück<`)
	const only = "only these choices as ?answer=: approved, zurück"
	for _, query := range []string{"", "?answer=", "?answer=other", "?failed", "?within=1h"} {
		f.post("", at(path+query, false)).want(t, http.StatusBadRequest, "", only)
	}
	for _, body := range []string{"", "data"} {
		f.post(body, at(path+"?answer=approved", true)).want(t, http.StatusBadRequest, "", only)
	}
	f.post("{}", func(r *http.Request) {
		plain(http.MethodPost, path+"?answer=approved", "application/json")(r)
		r.ContentLength = -1
	}).want(t, http.StatusBadRequest, "", only)
	f.post("", plain(http.MethodPost, path+"?answer=approved", "application/x-www-form-urlencoded")).want(t, http.StatusAccepted, "")
	if got := next(t, went); got != "approved:order" {
		t.Errorf("the reply got %q", got)
	}
	if a := f.get(path); strings.Contains(a.text, "Order 7") {
		t.Errorf("the page of an answered link has the step's text: %s", a.text)
	}
}

func TestTheLinkOfADeletedFlowAsksForPatience(t *testing.T) {
	f, link, _ := asking(t, "")
	path := link()
	f.promised(1)
	f.apply()
	f.post("", at(path, false)).want(t, http.StatusServiceUnavailable, "60", "if the flow is applied again")
}

func TestAMisspeltParameterOrBrokenJSONIsNoAnswer(t *testing.T) {
	f, link, went := asking(t, "")
	path := link()
	for query, meant := range map[string]string{"Failed": "failed", "fail": "failed", "error=declined": "failed", "answr=yes": "answer", "whithin=2h": "within"} {
		f.post("", at(path+"?"+query, false)).want(t, http.StatusBadRequest, "", "did you mean "+meant+"?")
	}
	f.post("{broken", plain(http.MethodPost, path, "application/json")).want(t, http.StatusBadRequest, "", "is not JSON")
	f.post("", at(path+"?mailid=7&error=&answer=yes", false)).want(t, http.StatusAccepted, "")
	if got := next(t, went); got != "yes:order" {
		t.Errorf("the reply got %q", got)
	}
}
