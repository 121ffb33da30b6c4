package main

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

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

// Two dispatchers share a broker and a payload store. Each is killed while requests wait, and the backend changes meanwhile. A
// disconnected caller looks up the answer by its token, and posts again only if the token is unknown.
func TestEachCallerWithATokenFindsItsAnswerWhateverIsKilled(t *testing.T) {
	t.Parallel()
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(kafka.Close)
	var produced atomic.Int64
	kafka.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		produced.Add(1)
		return nil, nil, false
	})
	step := startEndpoint(t, forgetful(func(r *http.Request) string {
		time.Sleep(30 * time.Millisecond)
		return "done " + r.Header.Get("Ce-Order")
	}))
	flow := strings.Replace(sequenceYAML("Never", patient, step, step, step), "spec: {", "spec: {carry: [order], ", 1) + fmt.Sprintf(`---
apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data:
  claim-check: "store: file://%s"
  nats: "url: nats://%s"
  kafka: "brokers: ['%s']"
  backend: `, t.TempDir(), brokertest.Start(t).Address, kafka.ListenAddrs()[0])
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte("k"), 32))), 0o600); err != nil {
		t.Fatal(err)
	}
	var both [2]*installation
	var urls, answers [2]string
	for i := range both {
		both[i] = install(t, flow+"nats\n", "")
		both[i].args = []string{"--key", key}
		urls[i], answers[i] = both[i].start(t), "http://"+both[i].listen+"/answers/default/"
	}

	var answered, found atomic.Int64
	var over atomic.Bool
	caller := func(at int) {
		token, began := rand.Text(), time.Now()
		status, text := callFlow(urls[at], token, nil, "Sidestep-Token", token)
		for broken := status == 0; status != http.StatusOK && time.Since(began) < patience; time.Sleep(20 * time.Millisecond) {
			at = 1 - at
			if status, text = ask(http.MethodGet, answers[at]+token, nil, "Prefer", "wait=5"); status == http.StatusNotFound {
				status, text = callFlow(urls[at], token, nil, "Sidestep-Token", token)
			} else if status == http.StatusOK && broken {
				found.Add(1)
			}
		}
		if status != http.StatusOK || text != "done "+token {
			t.Errorf("the caller of %s got %d, %q", token, status, text)
			over.Store(true)
		}
		answered.Add(1)
	}
	var calling sync.WaitGroup
	for i := range 32 {
		calling.Go(func() {
			for !over.Load() {
				caller(i % 2)
			}
		})
	}
	defer calling.Wait()
	defer over.Store(true)
	goOn := func() {
		more := answered.Load() + 100
		await.For(t, "more answers", func() bool { return answered.Load() >= more || over.Load() })
	}
	for _, d := range both {
		goOn()
		d.kill()
		d.start(t)
	}
	for _, d := range both {
		if err := os.WriteFile(d.flow, []byte(flow+"kafka\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	await.For(t, "events to flow through Kafka", func() bool { return produced.Load() > 300 || over.Load() })
	goOn()
	over.Store(true)
	calling.Wait()
	if t.Logf("%d answers, %d of them found after a kill", answered.Load(), found.Load()); found.Load() == 0 {
		t.Error("no caller had to find its answer after a kill: nothing was tested")
	}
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

// The example in docs/answers.md runs unchanged, except for the ports.
func TestDocumentedWebServiceAsksAFlow(t *testing.T) {
	t.Parallel()
	const here = "docs/answers.md"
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
