package main

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

const (
	keepKey  = "sidestep.dev/keep: reference"
	keepTask = "metadata: {" + keepKey + "}, "
)

// filmOf returns a large pseudo-random file, the "film". Its content differs for each stage.
func filmOf(stage int, size int64) io.Reader {
	return io.LimitReader(rand.NewChaCha8([32]byte{byte(stage)}), size)
}

// filmSize drains the reader and returns the byte count, or -1 if the content differs from the test file filmOf(stage).
func filmSize(stage int, from io.Reader) (size int64) {
	film, got, want := filmOf(stage, 1<<40), make([]byte, 1<<16), make([]byte, 1<<16)
	for {
		n, err := from.Read(got)
		_, _ = io.ReadFull(film, want[:n])
		switch size += int64(n); {
		case !bytes.Equal(got[:n], want[:n]), err != nil && err != io.EOF:
			return -1
		case err == io.EOF:
			return size
		}
	}
}

// studio runs three services that receive a large test file ("film"): as a request body, as an upload and as an event. Each
// verifies all bytes, and responds with the file for the next service.
type studio struct {
	*installation
	hangs sync.Map // the points at which a call blocks until the kill
	hung  chan struct{}
}

func startStudio(t *testing.T) *studio {
	s := &studio{hung: make(chan struct{}, 8)}
	services := startEndpoint(t, http.HandlerFunc(s.serve)).url()
	s.installation = install(t, workflowYAML("film", keepKey+", sidestep.dev/targets: {t: {uri: '"+services+"2'}}", `do:
- cut: {`+keepTask+`call: http, with: {method: post, endpoint: '`+services+`0', body: '${ . }'}}
- dub: {`+keepTask+`call: http, with: {method: post, endpoint: '`+services+`1', headers: {Content-Type: multipart/form-data}, body: {film: '${ . }'}}}
- pack: {`+keepTask+`call: event, with: {target: t, event: {type: film}}}`), "")
	s.start(t)
	return s
}

func (s *studio) serve(w http.ResponseWriter, r *http.Request) {
	stage, from, contentType := int(r.URL.Path[1]-'0'), io.Reader(r.Body), r.Header.Get("Content-Type")
	if _, hangs := s.hangs.LoadAndDelete(fmt.Sprint("request ", stage)); hangs {
		s.hung <- struct{}{}
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
		return
	}
	if parts, err := r.MultipartReader(); err == nil {
		if part, err := parts.NextPart(); err == nil {
			from, contentType = part, part.Header.Get("Content-Type")
		}
	}
	size := filmSize(stage, from)
	if size < 0 || contentType != fmt.Sprint("video/", stage) {
		http.Error(w, "this is not the film: "+contentType, http.StatusBadRequest)
		return
	}
	for _, name := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source", "Ce-Type"} {
		w.Header()[name] = r.Header[name]
	}
	w.Header().Set("Content-Type", fmt.Sprint("video/", stage+1))
	next := filmOf(stage+1, size)
	if _, hangs := s.hangs.LoadAndDelete(fmt.Sprint("answer ", stage)); hangs {
		_, _ = io.CopyN(w, next, size/2)
		s.hung <- struct{}{}
		<-r.Context().Done()
		return
	}
	_, _ = io.Copy(w, next)
}

var mappedFiles = regexp.MustCompile(`RssFile:\s*(\d+) kB`)

// ownPeak returns the dispatcher's peak memory in MiB, without file-backed pages, which the kernel can reclaim.
func (s *studio) ownPeak() int64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.cmd.Process.Pid))
	var kib int64
	if found := mappedFiles.FindSubmatch(status); found != nil {
		kib, _ = strconv.ParseInt(string(found[1]), 10, 64)
	}
	return peakOf(s.cmd.Process.Pid) - kib>>10
}

// show runs a large file through the workflow, and kills the dispatcher at the given points. It returns peak memory in MiB.
func (s *studio) show(t *testing.T, name string, size int64, kills ...string) (peak int64) {
	t.Helper()
	do := func(method, path string, body io.Reader, header http.Header) *http.Response {
		req, _ := http.NewRequestWithContext(t.Context(), method, "http://"+s.listen+path, body)
		req.Header, req.Close = header, true
		res, err := http.DefaultClient.Do(req)
		if err != nil || res.StatusCode > http.StatusAccepted {
			t.Fatalf("%s: %v, %+v, %.300s", method, err, res, s.outputOf(name))
		}
		return res
	}
	for _, place := range kills {
		s.hangs.Store(place, true)
	}
	began := time.Now()
	do(http.MethodPost, "/default/film", filmOf(0, size), http.Header{"Content-Type": {"video/0"}, "Sidestep-Token": {tokenOf(name)}}).Body.Close()
	for _, place := range kills {
		await.For(t, "the "+place, func() bool { return len(s.hung) > 0 })
		<-s.hung
		peak = max(peak, s.ownPeak())
		s.kill()
		s.start(t)
	}
	res := do(http.MethodGet, "/answers/default/"+tokenOf(name), nil, http.Header{"Prefer": {"wait=200"}})
	defer res.Body.Close()
	if got := filmSize(3, res.Body); got != size || res.Header.Get("Content-Type") != "video/3" {
		t.Errorf("got %d right bytes of %d, with %v", got, size, res.Header)
	}
	peak = max(peak, s.ownPeak())
	t.Logf("%d MiB with %d kills: %v, and %d MiB of memory (%d with the program)",
		size>>20, len(kills), time.Since(began).Round(time.Millisecond), peak, peakOf(s.cmd.Process.Pid))
	return peak
}

// With SIDESTEP_LONG=1 the test file is 512 MiB.
func TestAFilmPassesThreeServicesAndKills(t *testing.T) {
	t.Parallel()
	s, size := startStudio(t), int64(6<<20)
	if long() {
		size = 512 << 20
	}
	s.show(t, "tenth", size/10)
	s.show(t, "whole", size)
	if peak := s.show(t, "killed", size, "answer 0", "request 1", "answer 2"); long() && peak >= 64 {
		t.Errorf("the dispatcher has had %d MiB of memory", peak)
	}
}

func TestReferencesInEachPlace(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("0123456789", 500_000)
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	_, _ = io.WriteString(z, large)
	_ = z.Close()
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, nth int) bool {
		w.Header().Set("Content-Type", "text/plain")
		switch body, _ := io.ReadAll(r.Body); r.URL.Path {
		case "/api.json":
			_, _ = io.WriteString(w, `{"openapi":"3.0.0","paths":{"/sum":{"put":{"operationId":"put","requestBody":{"content":{"text/*":{}}}}}}}`)
		case "/sum":
			fmt.Fprintf(w, "%s %x", r.Header.Get("Content-Type"), sha256.Sum256(body))
		case "/heard":
			if string(body) != large {
				t.Errorf("the event has %d bytes", len(body))
			}
		case "/gzip":
			w.Header().Set("Content-Encoding", "gzip")
			_, _ = w.Write(zipped.Bytes())
		case "/encoded", "/encoded-range":
			w.Header().Set("Content-Encoding", strings.Trim(string(body), `"`))
			if r.URL.Path == "/encoded-range" {
				w.WriteHeader(http.StatusPartialContent)
			}
			_, _ = io.WriteString(w, "data")
		case "/breaks":
			if _, _ = io.WriteString(w, large[:1<<20]); nth == 1 {
				panic(http.ErrAbortHandler)
			}
			_, _ = io.WriteString(w, large[1<<20:])
		case "/range":
			var url string
			_ = json.Unmarshal(body, &url)
			status, text := ask(http.MethodGet, url, nil, "Range", "bytes=4500003-4500005")
			fmt.Fprint(w, status, " ", text)
		case "/late":
			go ask(http.MethodPost, r.Header.Get("Sidestep-Answer-Link"), []byte(large), "Content-Type", "text/plain",
				"Ce-Specversion", "1.0", "Ce-Id", "1", "Ce-Source", "/test", "Ce-Type", "film")
			w.WriteHeader(http.StatusAccepted)
		case "/refuses":
			http.Error(w, "no film", http.StatusNotFound)
		}
		return true
	})
	sum, summed := ", z: {"+s.post("sum", ".")+"}", func(contentType, data string) string {
		return fmt.Sprintf(`"%s %x"`, contentType, sha256.Sum256([]byte(data)))
	}
	whole, run := summed("text/plain", large), func(name string) string {
		return "run: {workflow: {namespace: default, name: " + name + ", version: 1.0.0}}"
	}
	encoded := func(path, coding string) string { return "a: {" + keepTask + s.post(path, `"`+coding+`"`) + "}" + sum }
	refused := func(coding string) string {
		return `502 Invalid data: the data has the content encoding "` + coding + `", and cannot be inflated: have it sent uncompressed, or whole in gzip`
	}
	cases := []struct{ name, tasks, want string }{
		{"deflate", encoded("encoded", "deflate"), refused("deflate")},
		{"gzip-twice", encoded("encoded", "gzip, gzip"), refused("gzip, gzip")},
		{"gzip-range", encoded("encoded-range", "gzip"), refused("gzip")},
		{"no-compression", encoded("encoded", "utf-8"), summed("text/plain", "data")},
		{"fields", "a: {set: '[.size, .contentType, .sha256]'}", fmt.Sprintf(`[5000000,"text/plain","%x"]`, sha256.Sum256([]byte(large)))},
		{"same", "a: {set: .}", large},
		{"slow", "a: {wait: PT1.5S}", large},
		{"retyped", `a: {set: '.contentType = "text/csv"'}` + sum, summed("text/csv", large)},
		{"gzip", "a: {" + keepTask + s.post("gzip", "1") + "}" + sum, whole},
		{"empty", "a: {" + keepTask + s.post("empty", "1") + "}" + sum, summed("text/plain", "")},
		{"breaks", "a: {metadata: {" + keepKey + ", sidestep.dev/retry: {retry: 1}}, " + s.post("breaks", "1") + "}" + sum, whole},
		{"late", "a: {metadata: {" + keepKey + ", sidestep.dev/answers-within: 1h}, " + s.post("late", "1") + "}" + sum, whole},
		{"refuses", "a: {" + keepTask + s.post("refuses", ".") + "}", "502 Answered 404: no film"},
		{"range", "a: {" + s.post("range", "signed_url") + "}", `"206 345"`},
		{"openapi", "a: {call: openapi, with: {document: {endpoint: '" + s.url() + "api.json'}, operationId: put, parameters: {body: '${ . }'}}}", whole},
		{"inner", "a: {" + keepTask + run("same") + "}, b: {" + keepTask + run("slow") + "}" + sum, whole},
		{"emits", "a: {emit: {event: {with: {type: film, data: '${ . }'}}}}, b: {set: .datacontenttype}", `"text/plain"`},
		{"borrows", "a: {" + run("tells") + "}, b: {set: .mine}" + sum, "502 Invalid data: the reference is not of this run: " +
			"another run gets the data only as its whole input, or by signed_url"},
	}
	const metadata = keepKey + ", sidestep.dev/broker: b"
	yaml := "{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: b}}\n" + workflowYAML("tells", metadata, "do: [a: {set: '{mine: .}'}]") +
		workflowYAML("hears", metadata, "schedule: {on: {one: {with: {type: film}}}}\ndo: [a: {"+s.post("heard", ".[0].data")+"}]")
	yaml += workflowYAML("reads", "", "do: [a: {set: .}]")
	for _, c := range cases {
		yaml += workflowYAML(c.name, metadata, "do: ["+c.tasks+"]")
	}
	i := install(t, yaml, "")
	i.start(t)
	post := func(name string, body []byte, headers ...string) (int, string) {
		return ask(http.MethodPost, "http://"+i.listen+"/default/"+name, body, append(headers, "Content-Type", "text/plain")...)
	}
	for _, c := range cases {
		post(c.name, []byte(large), "Sidestep-Token", tokenOf(c.name))
	}
	for _, c := range cases {
		if got := i.outputOf(c.name); got != c.want {
			t.Errorf("%s: got %.300s, want %.300s", c.name, got, c.want)
		}
	}
	await.For(t, "the emitted film", func() bool { return len(s.keysOf("/heard")) > 0 })
	if _, got := post("same", zipped.Bytes(), "Content-Encoding", "gzip", "Prefer", "wait=100"); got != large {
		t.Errorf("an input in gzip gives %.300q", got)
	}
	for id, input := range map[string][2]string{"br-small": {"same", "data"}, "br-large": {"same", large}, "br-read": {"reads", "data"}} {
		post(input[0], []byte(input[1]), "Content-Encoding", "br", "Sidestep-Token", tokenOf(id),
			"Ce-Specversion", "1.0", "Ce-Id", id, "Ce-Source", "/test", "Ce-Type", "film")
		if got := i.outputOf(id); got != refused("br") {
			t.Errorf("%s: got %.300s", id, got)
		}
	}
	if _, got := post("same", []byte("\xff"), "Prefer", "wait=100"); got != "\xff" {
		t.Errorf("a small input gives %.300q", got)
	}
	if status, _ := post("same", nil, "Origin", "http://page.example"); status != http.StatusUnsupportedMediaType {
		t.Errorf("a form of any page gets %d", status)
	}
}
