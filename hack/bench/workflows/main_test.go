package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
)

func TestAShortRunReportsEachContender(t *testing.T) {
	program := filepath.Join(t.TempDir(), "same")
	if err := process.BuildDispatcher(t.Context(), program); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := run(t.Context(), []string{"-rounds", "1", "-turn", "10ms", "-sleepers", "50", "-dispatcher", program}, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	if err := run(t.Context(), []string{"-rounds", "1", "-turn", "10ms", "-dispatcher", program, "-against", program}, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"| workflow | ", "| Sequence | × ", "| Sequence, `sync: always` | × ", "| workflow, same | × ", "With 50 runs"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("want %q in:\n%s", want, &out)
		}
	}
}

func TestAPeerThatSkipsCallsIsNotMeasured(t *testing.T) {
	peer := httptest.NewServer(http.HandlerFunc(count)) // an engine that makes one call instead of five
	defer peer.Close()
	if err := (&contender{name: "lazy", url: peer.URL}).takeTurn(t.Context(), 0, true); err == nil || !strings.Contains(err.Error(), `{"n":1,`) {
		t.Errorf("got %v, want the wrong answer", err)
	}
}
