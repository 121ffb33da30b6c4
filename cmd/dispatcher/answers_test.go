package main

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// ask sends a request, and returns the response's status and body. The status is 0 if there is no response.
func ask(method, url string, body []byte, headers ...string) (status int, text string) {
	req, err := http.NewRequest(method, url, bytes.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	req.Host = req.Header.Get("Host")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer res.Body.Close()
	data, err := io.ReadAll(res.Body)
	if err != nil {
		return 0, err.Error()
	}
	return res.StatusCode, string(data)
}

// callFlow posts an event with the attribute "order", and waits for the flow's answer.
func callFlow(url, order string, data []byte, headers ...string) (int, string) {
	return ask(http.MethodPost, url, data, append([]string{
		"Ce-Specversion", "1.0", "Ce-Id", order, "Ce-Source", "/test", "Ce-Type", "order", "Ce-Order", order, "Prefer", "wait=60",
	}, headers...)...)
}

// forgetful returns a step that replies with text(r), and copies none of the request's attributes.
func forgetful(text func(r *http.Request) string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		answer := text(r)
		for name, value := range map[string]string{"Specversion": "1.0", "Id": rand.Text(), "Source": "/step", "Type": "answer"} {
			w.Header().Set("Ce-"+name, value)
		}
		_, _ = io.WriteString(w, answer)
	})
}

func TestAChainInAPodCarriesItsContextAndAnswers(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes long: it builds the sidecar")
	}
	step := forgetful(func(r *http.Request) string {
		size := 0
		if link := r.Header.Get("Ce-Origindataref"); link != "" {
			_, data := ask(http.MethodGet, link, nil)
			size = len(data)
		}
		return fmt.Sprint(r.Header.Get("Ce-Order"), " ", size)
	})
	key := filepath.Join(t.TempDir(), "slip.pem")
	pod := &localPod{binary: sidecarBinary(t), address: brokertest.FreeAddress(t), pub: key + ".pub"}
	for i := range pod.steps {
		pod.steps[i] = startEndpoint(t, step)
	}
	flow := strings.Replace(sequenceYAML("Colocated", patient, pod.steps[:]...), "spec: {", "spec: {carry: [order, data], ", 1)
	i := install(t, flow+podsYAML(t, pod), "")
	i.args = []string{"--slip-key", key}
	url := i.start(t)
	pod.start(t)
	t.Cleanup(pod.kill)
	chains := func() string {
		_, metrics := ask(http.MethodGet, "http://"+pod.address+"/.sidestep/metrics", nil)
		_, rest, _ := strings.Cut(metrics, "\nsidestep_sidecar_calls_total ")
		calls, _, _ := strings.Cut(rest, "\n")
		return calls
	}
	for size, want := range map[int]string{10: "7 0", 300 << 10: "7 307200"} {
		await.For(t, "all three steps to run in the pod", func() bool {
			var before, after int
			_, _ = fmt.Sscan(chains(), &before) // ignore the error: the sidecar may not be listening yet
			if status, text := callFlow(url, "7", make([]byte, size)); status != http.StatusOK || text != want {
				t.Fatalf("got %d, %q; want %q", status, text, want)
			}
			_, _ = fmt.Sscan(chains(), &after)
			return after-before == len(pod.steps)
		})
	}
}

// The example in docs/flows/answers.md runs unchanged, except for the ports.
func TestDocumentedWebServiceAsksAFlow(t *testing.T) {
	t.Parallel()
	const here = "docs/flows/answers.md"
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Skip(err)
	}
	shop := brokertest.FreeAddress(t)
	_, port, _ := strings.Cut(shop, ":")
	i := install(t, strings.ReplaceAll(blocks(t, here, "yaml")[0], "9300", port), "")
	i.start(t)
	ports := strings.NewReplacer("9300", port, "127.0.0.1:8080", i.listen, "sidestep send", "go run ../sidestep --address "+i.admin+" send")
	service := exec.CommandContext(t.Context(), python, "-c", ports.Replace(blocks(t, here, "python")[0]))
	if err := service.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = service.Wait() }) // cancelling the context has killed the service
	await.For(t, "the service", func() bool {
		status, _ := ask(http.MethodHead, "http://"+shop, nil)
		return status != 0
	})
	out, err := exec.CommandContext(t.Context(), "sh", "-ec", ports.Replace(blocks(t, here, "sh")[0])).Output()
	if want := strings.Repeat("A lamp costs 12 EUR.\n", 2); err != nil || string(out) != want {
		t.Errorf("got %q, %v; want %q", out, err, want)
	}
}

// A request with a foreign Host header must not get a flow's result: it may come from a web page that uses DNS rebinding.
func TestAWebPageUnderAnotherNameGetsNoAnswer(t *testing.T) {
	t.Parallel()
	step := startEndpoint(t, forgetful(func(*http.Request) string { return "secret" }))
	url := install(t, sequenceYAML("Always", patient, step), "").start(t)
	for _, tt := range []struct {
		host, origin, token string
		want                int
	}{
		{"stranger.example:8080", "http://stranger.example:8080", "", http.StatusAccepted},
		{"stranger.example:8080", "http://stranger.example:8080", rand.Text(), http.StatusBadRequest},
		{"localhost:8080", "http://localhost:8080", "", http.StatusOK},
		{"sidestep:8080", "", "", http.StatusOK},
	} {
		status, text := callFlow(url, rand.Text(), nil, "Host", tt.host, "Origin", tt.origin, "Sidestep-Token", tt.token)
		if status != tt.want || (text == "secret") != (tt.want == http.StatusOK) {
			t.Errorf("%+v: got %d, %q", tt, status, text)
		}
	}
}
