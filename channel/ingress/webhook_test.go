package ingress_test

import (
	"compress/gzip"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/ingress"
)

// echoWorkflow makes ns/a a workflow that deduplicates, and answers with its input.
func echoWorkflow(t *testing.T, hook *flow.Webhook) *fixture {
	return serveWorkflow(t, hook, `{"a": {"set": "${ . }"}}`)
}

func serveWorkflow(t *testing.T, hook *flow.Webhook, tasks string) *fixture {
	f, c := newFixture(t, func(s *setup) { s.payloads = true }), aChannel()
	f.dispatcher.Secrets = func(_ context.Context, namespace, name string) (map[string]string, error) {
		if namespace != "ns" || name != "granted" {
			return nil, errors.New("not granted")
		}
		return map[string]string{"secret": "\ufeffright\r\n", "previous": "old"}, nil
	}
	f.makeGroup("ns/a", "w")
	c.Webhook, c.Deduplicate = hook, time.Hour
	c.Subscriptions = []*channel.Subscription{{UID: "w", Namespace: "ns", Name: "a", Workflow: &flow.Workflow{
		Definition: `{"document": {"dsl": "1.0.3", "namespace": "ns", "name": "a", "version": "1"}, "do": [` + tasks + `]}`,
	}}}
	f.apply(c)
	return f.serve()
}

// postWith posts body with only the given headers, listed as alternating names and values.
func (f *fixture) postWith(body string, pairs ...string) answer {
	return f.post(body, func(r *http.Request) {
		r.Header = http.Header{}
		for i := 0; i < len(pairs); i += 2 {
			r.Header.Set(pairs[i], pairs[i+1])
		}
	})
}

func (f *fixture) postAsSlack(secret, body string, pairs ...string) answer {
	now, mac := fmt.Sprint(time.Now().Unix()), hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte("v0:" + now + ":" + body))
	return f.postWith(body, append(pairs, "X-Slack-Request-Timestamp", now, "X-Slack-Signature", fmt.Sprintf("v0=%x", mac.Sum(nil)))...)
}

func gzipped(text string) string {
	var out strings.Builder
	z := gzip.NewWriter(&out)
	_, _ = io.WriteString(z, text)
	z.Close()
	return out.String()
}

func TestAWebhookStoresOnlyWhatIsSigned(t *testing.T) {
	t.Parallel()
	f, large := echoWorkflow(t, &flow.Webhook{Scheme: "slack", Secret: "Granted"}), `"`+strings.Repeat("x", 2*threshold)+`"`
	const challenge = `{"type": "url_verification", "challenge": "abc"}`
	for _, a := range []answer{
		f.post("a CloudEvent", nil), f.postWith("{}"), f.postWith("{}", flow.ContextHeader, "x"),
		f.postAsSlack("wrong", large), f.postAsSlack("wrong", challenge), f.postAsSlack("wrong", "{", ingress.TokenHeader, "short"),
	} {
		a.want(t, http.StatusUnauthorized, "")
	}
	if a := f.postAsSlack("right", challenge); a.status != http.StatusOK || a.text != "abc" || a.header.Get("Content-Length") != "3" {
		t.Errorf("the challenge gets %+v", a)
	}
	f.postWith("ssl_check=1&token=t").want(t, http.StatusOK, "")
	f.postAsSlack("old", "ssl_check=1&command=x", "Content-Type", "application/x-www-form-urlencoded").want(t, http.StatusOK, "")
	f.postAsSlack("right", "{").want(t, http.StatusBadRequest, "")
	if f.wantStored(0); f.objects() != 0 {
		t.Error("a refused body is in the payload store")
	}
	for _, repeat := range []string{"", "true"} {
		a := f.postAsSlack("right", `{"event_id": "Ev1"}`, "Idempotency-Key", "k"+repeat, "Ce-Specversion", "1.0", "Ce-Id", "i"+repeat)
		if a.status != http.StatusOK || a.header.Get("Content-Length") != "0" || a.header.Get(ingress.RunHeader) != "Ev1" || a.header.Get(ingress.RepeatHeader) != repeat {
			t.Errorf("got %+v, want the run Ev1 with the repeat %q", a, repeat)
		}
	}
	f.postAsSlack("right", large, "Prefer", "wait=100").want(t, http.StatusOK, "", large)
	f.postAsSlack("right", gzipped("[1]"), "Prefer", "wait=100", "Content-Encoding", "gzip").want(t, http.StatusOK, "", "[1]")
	f.postAsSlack("right", "a=b+c", "Prefer", "wait=100", "Content-Type", "application/x-www-form-urlencoded").want(t, http.StatusOK, "", `{"a":"b c"}`)
	f.wantBudgetFree()
}

func TestAWebhookWithoutItsSecretTakesNothing(t *testing.T) {
	t.Parallel()
	f := echoWorkflow(t, &flow.Webhook{Scheme: "slack", Secret: "missing"})
	f.postWith("{}").want(t, http.StatusUnauthorized, "")
	f.postAsSlack("", "{}").want(t, http.StatusServiceUnavailable, "5", "secret")
	f.wantStored(0)
}

func TestAWorkflowTakesGzipUpToALimit(t *testing.T) {
	t.Parallel()
	f, large := echoWorkflow(t, nil), `"`+strings.Repeat("x", maxStructured-2)+`"`
	post := func(body string, pairs ...string) answer {
		return f.postWith(body, append([]string{"Content-Encoding", "gzip", "Content-Type", "application/json", "Prefer", "wait=100"}, pairs...)...)
	}
	post(gzipped(large+" ")).want(t, http.StatusRequestEntityTooLarge, "", "inflated")
	post(gzipped(large)[:30]).want(t, http.StatusBadRequest, "", "not in gzip")
	post("1", "Content-Encoding", "br").want(t, http.StatusUnsupportedMediaType, "", "want gzip")
	f.wantStored(0)
	post(gzipped(large)).want(t, http.StatusOK, "", large)
	post(gzipped("[1]"), "Ce-Specversion", "1.0", "Ce-Id", "1", "Ce-Source", "s", "Ce-Type", "t").want(t, http.StatusOK, "", "[1]")
	post(gzipped(`{"specversion": "1.0", "id": "2", "source": "s", "type": "t", "data": [2]}`), "Content-Type", "application/cloudevents+json").
		want(t, http.StatusOK, "", "[2]")
	f.wantBudgetFree()
}

func TestTheResponseNamesTheRun(t *testing.T) {
	t.Parallel()
	f := echoWorkflow(t, nil)
	for want, a := range map[string]answer{
		"50%/a":  f.postWith("1", "Idempotency-Key", "50%/a"),
		"waits":  f.postWith("1", "Idempotency-Key", "waits", "Prefer", "wait=0"),
		"%C3%B6": f.post("1", func(r *http.Request) { r.Header.Set("Ce-Id", "%C3%B6") }),
	} {
		if got := a.header.Get(ingress.RunHeader); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestWebhook_ShowsARunItsHeadersButStartsNoneForAPing(t *testing.T) {
	t.Parallel()
	f := serveWorkflow(t, &flow.Webhook{Scheme: "github", Secret: "granted"}, `{"a": {"wait": "1.1s"}}, {"b": {"set": "$workflow.headers"}}`)
	mac := hmac.New(sha256.New, []byte("old"))
	mac.Write([]byte("{}"))
	post := func(kind string) answer {
		return f.postWith("{}", "X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)), "X-GitHub-Event", kind, "User-Agent", "u",
			"Prefer", "wait=100", "Authorization", "s", "X-Gateway-User", "s", "X-GitHub-Token", "s", "Webhook-Signature", "s", "Ce-Webhookheaders", "{}")
	}
	post("ping").want(t, http.StatusOK, "")
	f.wantStored(0)
	post("push").want(t, http.StatusOK, "", `{"user-agent":"u","x-github-event":"push"}`)
}
