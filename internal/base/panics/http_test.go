package panics

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func TestAHandlerThatPanicsAnswers500OrBreaksOff(t *testing.T) {
	var log testlog.Buffer
	s := httptest.NewServer(Handler(log.Logger(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/secret":
			w.Header().Set("Content-Encoding", "gzip") // Handler must drop this header after the panic: its 500 is not gzipped
		case "/begun":
			io.WriteString(w, "half")
			http.NewResponseController(w).Flush()
		case "/aborted":
			panic(http.ErrAbortHandler)
		}
		panic(Injected{})
	})))
	defer s.Close()
	get := func(path string) string {
		res, err := s.Client().Post(s.URL+path, "", nil)
		if err != nil {
			return "broken"
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if err != nil {
			return "broken"
		}
		return res.Status + ": " + string(body)
	}
	before := Count()
	for path, want := range map[string]string{"/secret": "500 Internal Server Error: internal error\n", "/begun": "broken", "/aborted": "broken"} {
		if got := get(path); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
	if n := Count() - before; n != 2 || strings.Contains(log.String(), "secret") {
		t.Errorf("%d panics are counted, want 2, and no path in the log:\n%s", n, log.String())
	}
}
