package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// resizer starts one version of a step that responds with an image size.
func resizer(t *testing.T, takes time.Duration, width func(id string) int) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			return
		}
		time.Sleep(takes)
		for _, name := range []string{"Ce-Id", "Ce-Source", "Ce-Type", "Ce-Specversion", "Content-Type"} {
			w.Header().Set(name, r.Header.Get(name))
		}
		fmt.Fprintf(w, `{"width":%d}`, width(r.Header.Get("Ce-Id")))
	}))
	t.Cleanup(s.Close)
	return s.URL
}

// The file and the command from the docs run unchanged, except for addresses. The output must match the docs, ignoring numbers.
func TestDocumentedShadowIsCompared(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	page := openPage(t, "../../docs/repair/failed-events.md")
	page.section("Shadows: try a new version of a step")
	programs, err := build()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file := filepath.Join(dir, "photos.yaml")
	yaml := strings.NewReplacer(
		"http://127.0.0.1:8081", resizer(t, 30*time.Millisecond, func(string) int { return 100 }),
		"http://127.0.0.1:8082", resizer(t, 20*time.Millisecond, func(id string) int { return 100 + 20*int(id[len(id)-1]%2) }),
	).Replace(page.block("yaml"))
	if err := os.WriteFile(file, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	w := &session{t: t, ports: make(map[string]string), sidestep: filepath.Join(programs, "sidestep")}
	w.start(exec.Command(filepath.Join(programs, "dispatcher"), "standalone", "-f", file, "--listen", "127.0.0.1:0",
		"--admin", "127.0.0.1:0", "--data", filepath.Join(dir, "data"), "--output", "json", "--log-format", "json"))
	for i := range 60 {
		w.post(fmt.Sprintf("photo-%d", i))
	}
	line := strings.TrimPrefix(strings.TrimSpace(page.block("sh")), "sidestep ")
	w.until("data.width", line)
	w.until("events answered by both", line)
	w.prints(line, page.block(""))
}
