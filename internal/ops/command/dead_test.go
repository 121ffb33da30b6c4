package command

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/ops/adminapi"
)

func TestNewestIsPassedOnAndChoosesNothing(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		json.NewEncoder(w).Encode(adminapi.Progress{Failed: 1, Why: "newest=" + r.FormValue("newest"), Over: true})
	}))
	defer s.Close()
	at := "--address=" + s.Listener.Addr().String()
	if out, notes, _ := run(t, "sidestep", nil, at, "dead", "redrive", "--newest", "--all"); !strings.Contains(out, "1 stays as before: newest=true") {
		t.Errorf("with --all: %s%s", out, notes)
	}
	if out, notes, status := run(t, "sidestep", nil, at, "dead", "redrive", "--newest"); status == 0 || !strings.Contains(notes, "say which") {
		t.Errorf("alone: %d: %s%s", status, out, notes)
	}
}
