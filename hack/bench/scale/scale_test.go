package main

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestTheReportHasWhatKafkaCostsAnyClient(t *testing.T) {
	t.Parallel()
	starts := [2]start{{ready: 30 * time.Second}, {ready: time.Second}}
	r := &result{backend: onKafka, few: 15, topics: 20 * time.Second, variants: []variant{{replicas: 1, starts: starts}}}
	for _, want := range []string{"|---|---|---|\n| start until ready | 30.0 s | 1.0 s |\n", "with 50 channels: 15.", "as many topics in 20.0 s."} {
		if text := r.markdown(); !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}

func TestFlagsDoNotTakeWhatMakesNoSense(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"-channels", "0"}, {"-channels", "7"}, {"-backend", "x"}, {"-replicas", "3"}, {"-replicas", "x"}, {"-idle", "10ms"}, {"extra"}, {"-unknown"}} {
		if _, err := parse(args, io.Discard); !errors.Is(err, errUsage) {
			t.Errorf("%q: %v, want errUsage", args, err)
		}
	}
}

// This test runs the real dispatcher, with few channels and short waits.
func TestMeasureDoesNotLeaveAnythingOut(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and starts dispatchers")
	}
	path := filepath.Join(t.TempDir(), "report.md")
	if err := os.WriteFile(path, []byte("<!-- scale-nats:begin -->\n<!-- scale-nats:end -->\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	var out, progress bytes.Buffer
	err := run(t.Context(), []string{
		"-backend", "nats", "-replicas", "1,2", "-channels", "10", "-idle", "1s", "-rest", "1s", "-write", path,
	}, &out, &progress)
	if err != nil {
		t.Fatalf("%v\n%s", err, &progress)
	}
	md, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{out.String(), string(md)} {
		for _, want := range []string{"10 channels", "start until ready", "goroutines", "from the death of one", "stop on SIGTERM", "2 at once: restart"} {
			if !strings.Contains(text, want) {
				t.Errorf("no %q in\n%s", want, text)
			}
		}
		if strings.Contains(text, " 0 MiB") {
			t.Errorf("memory was not measured:\n%s", text)
		}
	}
}
