package sidestep_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep"
)

func config(t *testing.T, yaml string) sidestep.Config {
	t.Helper()
	file := filepath.Join(t.TempDir(), "flows.yaml")
	if err := os.WriteFile(file, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	return sidestep.Config{
		Files: []string{file}, Data: t.TempDir(), Listen: "127.0.0.1:0", Admin: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler),
	}
}

const flow = "apiVersion: flows.knative.dev/v1\nkind: Sequence\nmetadata: {name: hello}\nspec: {steps: [{uri: %q}]}\n"

func TestRunDeliversALargeEvent(t *testing.T) {
	t.Parallel()
	bodies := make(chan string, 16)
	step := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			bodies <- string(body)
		}
	}))
	defer step.Close()
	c := config(t, fmt.Sprintf(flow, step.URL))
	addresses, ended := make(chan sidestep.Address, 16), make(chan error, 1)
	c.Ready = func(a sidestep.Address) { addresses <- a }
	ctx, stop := context.WithTimeout(t.Context(), 3*time.Minute)
	go func() { ended <- sidestep.Run(ctx, c); stop() }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()

	var address sidestep.Address
	select {
	case address = <-addresses:
	case <-ctx.Done():
		t.Fatal("no address was ready")
	}
	data := strings.Repeat("large ", 600_000) // too large for the log and the payload cache, so it is read from disk
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address.URL, strings.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	req.Header = http.Header{"Ce-Specversion": {"1.0"}, "Ce-Id": {"1"}, "Ce-Source": {"/me"}, "Ce-Type": {"text"}}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if address.Name != "hello" || resp.StatusCode != http.StatusAccepted {
		t.Fatalf("%+v answered %s", address, resp.Status)
	}
	select {
	case got := <-bodies:
		if got != data {
			t.Errorf("the step got %d other bytes", len(got))
		}
	case <-ctx.Done():
		t.Error("the step got nothing")
	}
}

func TestRunNamesTheFieldThatIsMissing(t *testing.T) {
	t.Parallel()
	with := func(settings string) sidestep.Config {
		return config(t, fmt.Sprintf(flow, "http://127.0.0.1:1/")+
			"---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {"+settings+"}\n")
	}
	for field, c := range map[string]sidestep.Config{
		"Files":   {Data: t.TempDir()},
		"Data":    {Files: []string{"flows.yaml"}},
		"Kafka":   with(`backend: kafka, kafka: "brokers: ['127.0.0.1:1']"`),
		"Buckets": with(`claim-check: "store: s3://claims?endpoint=http://127.0.0.1:1"`),
	} {
		ctx, stop := context.WithTimeout(t.Context(), 3*time.Minute)
		if err := sidestep.Run(ctx, c); err == nil || !strings.Contains(err.Error(), "sidestep.Config."+field) {
			t.Errorf("without %s: got %v", field, err)
		}
		stop()
	}
}

func goTool(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

func TestTheDocumentedProgramAndTheLeanDispatcherHaveNoLargeClient(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("docs/start/standalone.md")
	if err != nil {
		t.Fatal(err)
	}
	_, program, _ := strings.Cut(string(page), "```go\n")
	program, _, _ = strings.Cut(program, "```")
	file := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(file, []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	if !testing.Short() {
		goTool(t, "build", "-o", os.DevNull, file)
	}
	for _, target := range []string{file, "./cmd/dispatcher"} {
		packages := goTool(t, "list", "-deps", "-tags", "lean", target)
		if !strings.Contains(packages, "/internal/standalone\n") {
			t.Errorf("%s runs no flows", target)
		}
		for _, client := range []string{"github.com/aws/", "github.com/segmentio/", "google.golang.org/grpc", "k8s.io/"} {
			if strings.Contains(packages, "\n"+client) {
				t.Errorf("%s depends on %s", target, client)
			}
		}
	}
}
