package monitoring

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"
)

const flow = `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: greet}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{uri: "%[1]s/well"}, {uri: "%[1]s/ill", delivery: {retry: 1, backoffPolicy: linear, backoffDelay: PT0.05S}}]
`

// series holds a dispatcher's metrics as Prometheus would store them after two scrapes, a minute apart.
type series struct {
	now    time.Time
	all    []storage.Series
	labels map[string]map[string]bool // label names, by metric
}

// observe runs a real dispatcher with a flow in which one step fails, and scrapes its metrics.
func observe(t *testing.T) *series {
	t.Helper()
	steps := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/ill" {
			http.Error(w, "not today", http.StatusInternalServerError)
			return
		}
		for name, values := range r.Header {
			if strings.HasPrefix(name, "Ce-") || name == "Content-Type" {
				w.Header()[name] = values
			}
		}
		io.Copy(w, r.Body)
	}))
	t.Cleanup(steps.Close)
	url, admin := start(t, fmt.Sprintf(flow, steps.URL))
	post(t, url, 3)
	post(t, url+"-is-not-there", 1)
	await(t, admin, `sidestep_dead_letters_total{channel="greet-kn-sequence-1"`)
	first := scrape(t, admin)
	post(t, url, 5)
	post(t, url+"-is-not-there", 1)
	time.Sleep(time.Second)
	return join(first, scrape(t, admin))
}

// start builds and runs a dispatcher, until the test ends.
func start(t *testing.T, yaml string) (url, admin string) {
	t.Helper()
	dir := t.TempDir()
	program := filepath.Join(dir, "dispatcher")
	build := exec.Command("go", "build", "-tags", "nocluster", "-o", program, "./cmd/dispatcher")
	build.Dir = "../.."
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the dispatcher: %v\n%s", err, out)
	}
	file := filepath.Join(dir, "flow.yaml")
	if err := os.WriteFile(file, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	run := exec.Command(program, "standalone", "-f", file, "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0",
		"--data", filepath.Join(dir, "data"), "--output", "json", "--log-format", "json")
	logs, err := run.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	addresses, err := run.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		run.Process.Signal(os.Interrupt)
		run.Wait()
	})
	for lines := bufio.NewScanner(logs); admin == "" && lines.Scan(); {
		var l struct{ Msg, Admin string }
		if json.Unmarshal(lines.Bytes(), &l) == nil && l.Msg == "serving" {
			admin = "http://" + l.Admin
		} else {
			t.Logf("%s", lines.Bytes())
		}
	}
	go io.Copy(io.Discard, logs)
	for lines := bufio.NewScanner(addresses); url == "" && lines.Scan(); {
		var l struct{ Kind, URL string }
		if json.Unmarshal(lines.Bytes(), &l) == nil && l.Kind == "Sequence" {
			url = l.URL
		}
	}
	if url == "" || admin == "" {
		t.Fatalf("the dispatcher did not start: it has %q and %q", url, admin)
	}
	return url, admin
}

func post(t *testing.T, url string, n int) {
	t.Helper()
	for i := range n {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader("hello"))
		if err != nil {
			t.Fatal(err)
		}
		for name, value := range map[string]string{"ce-specversion": "1.0", "ce-id": fmt.Sprint(i), "ce-source": "/test", "ce-type": "greeting"} {
			req.Header.Set(name, value)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
}

func get(t *testing.T, admin string) io.ReadCloser {
	t.Helper()
	resp, err := http.Get(admin + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	return resp.Body
}

func await(t *testing.T, admin, text string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		body := get(t, admin)
		all, err := io.ReadAll(body)
		body.Close()
		if err == nil && strings.Contains(string(all), text) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the metrics have no %s:\n%s", text, all)
		}
	}
}

func scrape(t *testing.T, admin string) map[string]*dto.MetricFamily {
	t.Helper()
	body := get(t, admin)
	defer body.Close()
	text := expfmt.NewTextParser(model.UTF8Validation)
	families, err := text.TextToMetricFamilies(body)
	if err != nil {
		t.Fatal(err)
	}
	return families
}

// join combines two scrapes into time series, with the labels that a PodMonitor adds.
func join(first, second map[string]*dto.MetricFamily) *series {
	s := &series{now: time.Now(), labels: map[string]map[string]bool{
		// Declare these metrics by hand. They exist only during failures or waits, or with a source, so the scrapes lack them.
		"sidestep_channel_not_ready":         {model.MetricNameLabel: true, "namespace": true, "channel": true, "reason": true},
		"sidestep_edit_refused":              {model.MetricNameLabel: true, "namespace": true, "channel": true},
		"sidestep_stream_problem":            {model.MetricNameLabel: true, "namespace": true, "channel": true, "reason": true},
		"sidestep_stream_lag_records":        {model.MetricNameLabel: true, "namespace": true, "channel": true},
		"sidestep_stream_records_total":      {model.MetricNameLabel: true, "namespace": true, "channel": true, "result": true},
		"sidestep_quota_exceeded":            {model.MetricNameLabel: true, "namespace": true, "quota": true},
		"sidestep_claim_failures_total":      {model.MetricNameLabel: true, "op": true, "reason": true},
		"sidestep_subscription_waiting_runs": {model.MetricNameLabel: true, "namespace": true, "channel": true, "subscription": true, "reason": true},
	}}
	samples := make(map[string][]chunks.Sample)
	sets := make(map[string]labels.Labels)
	for at, families := range map[time.Time]map[string]*dto.MetricFamily{s.now.Add(-time.Minute): first, s.now: second} {
		var all []*dto.MetricFamily
		for _, f := range families {
			all = append(all, f)
		}
		vector, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{Timestamp: model.TimeFromUnixNano(at.UnixNano())}, all...)
		if err != nil {
			panic(err)
		}
		for _, one := range vector {
			// Use "kubernetes-pods" instead of the PodMonitor's job name, to check that no query depends on the job name.
			own := map[string]string{"namespace": "knative-eventing", "pod": "sidestep-dispatcher-0", "job": "kubernetes-pods"}
			for name, value := range one.Metric {
				own[string(name)] = string(value)
			}
			set := labels.FromMap(own)
			sets[set.String()] = set
			samples[set.String()] = append(samples[set.String()], sample{at.UnixMilli(), float64(one.Value)})
		}
	}
	for key, set := range sets {
		slices.SortFunc(samples[key], func(a, b chunks.Sample) int { return int(a.T() - b.T()) })
		s.all = append(s.all, storage.NewListSeries(set, samples[key]))
		name := set.Get(model.MetricNameLabel)
		if s.labels[name] == nil {
			s.labels[name] = map[string]bool{}
		}
		set.Range(func(l labels.Label) { s.labels[name][l.Name] = true })
	}
	return s
}

type sample struct {
	t int64
	v float64
}

func (s sample) T() int64                      { return s.t }
func (s sample) ST() int64                     { return 0 }
func (s sample) F() float64                    { return s.v }
func (s sample) H() *histogram.Histogram       { return nil }
func (s sample) FH() *histogram.FloatHistogram { return nil }
func (s sample) Type() chunkenc.ValueType      { return chunkenc.ValFloat }
func (s sample) Copy() chunks.Sample           { return s }

// Querier implements storage.Queryable.
func (s *series) Querier(int64, int64) (storage.Querier, error) { return querier{s}, nil }

type querier struct{ *series }

func (q querier) Select(_ context.Context, _ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	var found []storage.Series
	for _, one := range q.all {
		if !slices.ContainsFunc(matchers, func(m *labels.Matcher) bool { return !m.Matches(one.Labels().Get(m.Name)) }) {
			found = append(found, one)
		}
	}
	return &set{rest: found}
}

// set implements storage.SeriesSet.
type set struct {
	at   storage.Series
	rest []storage.Series
}

func (s *set) Next() bool {
	if len(s.rest) == 0 {
		return false
	}
	s.at, s.rest = s.rest[0], s.rest[1:]
	return true
}

func (s *set) At() storage.Series                { return s.at }
func (s *set) Err() error                        { return nil }
func (s *set) Warnings() annotations.Annotations { return nil }

func (querier) LabelValues(context.Context, string, *storage.LabelHints, ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return nil, nil, nil
}

func (querier) LabelNames(context.Context, *storage.LabelHints, ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return nil, nil, nil
}

func (querier) Close() error { return nil }
