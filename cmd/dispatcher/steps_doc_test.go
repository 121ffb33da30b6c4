package main

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// The example steps in docs/steps/writing.md run unchanged, each in its flow.
func TestDocumentedStepsAnswer(t *testing.T) {
	t.Parallel()
	const here = "docs/steps/writing.md"
	for _, tt := range []struct{ language, file, program string }{
		{"python", "hello.py", "python3"},
		{"js", "hello.js", "node"},
		{"go", "hello.go", "go"},
	} {
		t.Run(tt.language, func(t *testing.T) {
			t.Parallel()
			program, err := exec.LookPath(tt.program)
			if err != nil {
				t.Skip(err)
			}
			address := brokertest.FreeAddress(t)
			_, port, _ := strings.Cut(address, ":")
			file := filepath.Join(t.TempDir(), tt.file)
			if err := os.WriteFile(file, []byte(strings.ReplaceAll(blocks(t, here, tt.language)[0], "9200", port)), 0o600); err != nil {
				t.Fatal(err)
			}
			command := []string{program, file}
			if tt.language == "go" { // build first, since killing "go run" would leave the program running
				command = []string{strings.TrimSuffix(file, ".go")}
				if out, err := exec.CommandContext(t.Context(), program, "build", "-o", command[0], file).CombinedOutput(); err != nil {
					t.Fatalf("%v\n%s", err, out)
				}
			}
			step := exec.CommandContext(t.Context(), command[0], command[1:]...)
			if err := step.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				_ = step.Process.Kill() // the process may have exited already
				_ = step.Wait()
			})

			answers := make(chan string, 16)
			end := startEndpoint(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				answers <- r.Header.Get("ce-type") + ": " + string(body)
			}))
			flow := strings.NewReplacer("9200", port, "http://127.0.0.1:9104/", end.url()).Replace(blocks(t, here, "yaml")[0])
			post := strings.Replace(block(t, here, "sh", "curl"), "http://127.0.0.1:8080/default/hello-kn-sequence-0", install(t, flow, "").start(t), 1)
			if out, err := exec.CommandContext(t.Context(), "sh", "-c", post).CombinedOutput(); err != nil || !strings.Contains(string(out), "202 Accepted") {
				t.Fatalf("%v\n%s", err, out)
			}
			select {
			case got := <-answers:
				if want := "greeting: Hello, Ada!"; got != want {
					t.Errorf("got %q, want %q", got, want)
				}
			case <-time.After(time.Minute):
				t.Error("no answer came")
			}
		})
	}
}
