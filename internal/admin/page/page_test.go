package page

import (
	"encoding/json"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// behind is a fake admin server that records the request that the page forwards to it.
type behind struct{ got *http.Request }

func (b *behind) ServeHTTP(_ http.ResponseWriter, r *http.Request) { b.got = r }

func ask(h http.Handler, method, host, path string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, path, nil)
	r.Host = host
	r.Header.Set("Accept", "*/*") // browsers always send Accept
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

const here = "127.0.0.1:9090"

func tokenOf(t *testing.T, h http.Handler) string {
	t.Helper()
	var session struct{ Token string }
	if err := json.Unmarshal(ask(h, "GET", here, sessionPath).Body.Bytes(), &session); err != nil || session.Token == "" {
		t.Fatalf("no token: %v", err)
	}
	return session.Token
}

func TestOnlyThePageItselfMayAct(t *testing.T) {
	b := new(behind)
	h := New("", false).Wrap(b)
	token := tokenOf(t, h)
	for _, tt := range []struct {
		what, host, origin, token string
		may                       bool
	}{
		{"the page", here, "http://" + here, token, true},
		{"the page at the other name", "localhost:9090", "http://localhost:9090", token, true},
		{"the page at an IPv6 address", "[::1]:9090", "http://[::1]:9090", token, true},
		{"the page without its token", here, "http://" + here, "", false},
		{"the page of a process before", here, "http://" + here, "old", false},
		{"another page that has the token", here, "http://pages.example", token, false},
		{"another port of this machine", here, "http://127.0.0.1:8000", token, false},
		{"a page whose name points here", "pages.example:9090", "http://pages.example:9090", token, false},
		{"a file", here, "null", token, false},
	} {
		ask(h, "POST", tt.host, adminapi.PausePath, "Origin", tt.origin, tokenHeader, tt.token)
		// A request counts as allowed if Page removed its Origin header, because the API rejects actions that carry this header.
		if may := b.got.Header.Get("Origin") == ""; may != tt.may {
			t.Errorf("%s: let through %v, want %v", tt.what, may, tt.may)
		}
	}
}

// Browser requests with an unknown Host must be rejected. Otherwise a foreign site could read every response by DNS rebinding.
func TestOtherPagesCannotReadUnderANameOfTheirOwn(t *testing.T) {
	b := new(behind)
	p := New("", false)
	p.Name = "flows.example"
	h := p.Wrap(b)
	read := func(host, path string) bool {
		b.got = nil
		w := ask(h, "GET", host, path)
		return b.got != nil || w.Code == http.StatusOK && w.Body.Len() > 0
	}
	for _, path := range []string{"/", sessionPath, Prefix + "app.js", adminapi.FlowsPath, adminapi.HopsPath, "/debug/pprof/heap", "/metrics/../api/v1/flows", "/any"} {
		if read("pages.example:9090", path) || read("pages.example", path) {
			t.Errorf("%s can be read at any name", path)
		}
		for _, host := range []string{here, "localhost:9090", "[::1]:9090", "10.1.2.3", "flows.example:9090"} {
			if path != "/metrics/../api/v1/flows" && !read(host, path) {
				t.Errorf("%s cannot be read at %s", path, host)
			}
		}
	}
	for _, path := range []string{"/metrics", "/healthz", "/readyz"} {
		if !read("dispatcher.shop.svc:9090", path) {
			t.Errorf("%s is not served to whoever scrapes or probes a Service", path)
		}
	}
	r := httptest.NewRequest("GET", adminapi.FlowsPath, nil) // no Accept header, like every release of the sidestep command
	r.Host, b.got = "devbox.example:9090", nil
	if h.ServeHTTP(httptest.NewRecorder(), r); b.got == nil {
		t.Error("the command cannot call another machine by its name")
	}
}

func TestWhoLacksTheKeySeesNothing(t *testing.T) {
	b := new(behind)
	p := New("", false)
	p.Key = "SECRET"
	h := p.Wrap(b)
	for _, path := range []string{"/", "/?key=", "/?key=SECRE", sessionPath, Prefix + "app.js", adminapi.FlowsPath, adminapi.FlowsPath + "?key=SECRET"} {
		if w := ask(h, "GET", here, path, "Cookie", "sidestep-9090=SECRE"); w.Code != http.StatusForbidden || b.got != nil || w.Header().Get("Set-Cookie") != "" {
			t.Errorf("%s is answered %d %v", path, w.Code, w.Header())
		}
	}
	link := p.Link(here)
	w := ask(h, "GET", here, strings.TrimPrefix(link, "http://"+here))
	cookie, err := http.ParseSetCookie(w.Header().Get("Set-Cookie"))
	if err != nil || !cookie.HttpOnly || cookie.SameSite != http.SameSiteStrictMode || w.Header().Get("Referrer-Policy") != "no-referrer" {
		t.Fatalf("%s is answered %d %v, %v", link, w.Code, w.Header(), err)
	}
	if ask(h, "GET", here, adminapi.FlowsPath, "Cookie", cookie.Name+"="+cookie.Value); b.got == nil {
		t.Error("the cookie does not let in")
	}
}

func TestPayloadsAreForBrowsersOnlyIfAllowed(t *testing.T) {
	for _, tt := range []struct {
		allowed bool
		header  string
		want    bool
	}{{false, "Sec-Fetch-Mode", false}, {true, "Sec-Fetch-Mode", true}, {false, "Accept", true}} {
		for _, path := range []string{adminapi.DeadLettersPath, adminapi.ShadowsPath} {
			b := new(behind)
			ask(New("", tt.allowed).Wrap(b), "GET", here, path+"?data=true", tt.header, "navigate")
			if got := b.got != nil; got != tt.want {
				t.Errorf("%s, allowed %v, with %s: %v", path, tt.allowed, tt.header, got)
			}
		}
	}
}

func TestAllFilesAreServedUnderAPolicy(t *testing.T) {
	h := New("", false).Wrap(http.NotFoundHandler())
	files, err := fs.ReadDir(static, "static")
	if err != nil {
		t.Fatal(err)
	}
	page := ask(h, "GET", here, "/")
	if !strings.Contains(page.Body.String(), "<main") {
		t.Errorf("/ is answered %d: %.80s", page.Code, page.Body)
	}
	for _, f := range files {
		if f.Name() == "index.html" {
			continue
		}
		w := ask(h, "GET", here, Prefix+f.Name())
		text, _ := io.ReadAll(w.Body)
		if w.Code != http.StatusOK || w.Header().Get("Content-Security-Policy") != policy {
			t.Errorf("%s: %d, %v", f.Name(), w.Code, w.Header())
		}
		if strings.Contains(string(text), "innerHTML") {
			t.Errorf("%s writes HTML: texts of events have to stay texts", f.Name())
		}
	}
}

func TestLinksCanBeOpenedOnThisMachine(t *testing.T) {
	for admin, want := range map[string]string{
		"127.0.0.1:9090": "http://127.0.0.1:9090/", "[::]:9090": "http://127.0.0.1:9090/", "0.0.0.0:1": "http://127.0.0.1:1/",
		"[::1]:9090": "http://[::1]:9090/", ":9090": "http://127.0.0.1:9090/",
	} {
		if got := New("", false).Link(admin); got != want {
			t.Errorf("%s: %s, want %s", admin, got, want)
		}
	}
}

func TestTheDataInHistoryCountsAsPayloads(t *testing.T) {
	for _, path := range []string{"/api/v1/history/run", "/api/v1/history/why"} {
		for allowed, want := range map[bool]int{false: http.StatusForbidden, true: http.StatusNotFound} {
			w := ask(New("", allowed).Wrap(http.NotFoundHandler()), "GET", here, path+"?id=1&data=true", "Sec-Fetch-Mode", "cors")
			if w.Code != want {
				t.Errorf("%s, allowed: %t, is answered %d", path, allowed, w.Code)
			}
		}
	}
}
