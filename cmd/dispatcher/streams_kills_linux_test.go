//go:build !lean

package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/drivertest"
)

// sourcedFlow returns an ordered Sequence with one step. source and sink are the fields of their specs, or "" for none.
func sourcedFlow(source, step, sink string) (yaml string) {
	const api, object = "apiVersion: messaging.sidestep.dev/v1alpha1", "---\n%s\nkind: %s\nmetadata: {name: %s}\nspec: {%s}\n"
	spec := fmt.Sprintf("channelTemplate: {%s, kind: SidestepChannel, spec: {ordering: PerKey}}, steps: [{uri: %q}]", api, step)
	if source != "" {
		yaml += fmt.Sprintf(object, api, "SidestepSource", "orders",
			source+", initialOffset: earliest, sink: {ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: bill}}")
	}
	if sink != "" {
		yaml += fmt.Sprintf(object, api, "SidestepSink", "bills", sink)
		spec += ", reply: {ref: {" + api + ", kind: SidestepSink, name: bills}}"
	}
	return yaml + fmt.Sprintf(object, "apiVersion: flows.knative.dev/v1", "Sequence", "bill", spec)
}

// recordNumber returns a negative number for an aborted record or a transaction marker.
func recordNumber(value []byte) int {
	n, err := strconv.Atoi(string(bytes.TrimSpace(value)))
	if err != nil {
		return -1
	}
	return n
}

// sightings notes the first arrival of each record.
type sightings struct {
	mu      sync.Mutex
	numbers []int
	times   []time.Time
	series  map[int]string
	repeats int
}

func newSightings() *sightings { return &sightings{series: make(map[int]string)} }

func (s *sightings) see(series string, value []byte) {
	n := recordNumber(value)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, seen := s.series[n]; seen {
		s.repeats++
		return
	}
	s.series[n], s.numbers, s.times = series, append(s.numbers, n), append(s.times, time.Now())
}

// await waits for count records with numbers of at least from.
func (s *sightings) await(t testing.TB, from, count int) {
	t.Helper()
	looked := 0
	await.Within(t, 5*patience, "the records", func() error {
		time.Sleep(50 * time.Millisecond)
		s.mu.Lock()
		defer s.mu.Unlock()
		for ; looked < len(s.numbers); looked++ {
			if s.numbers[looked] >= from {
				count--
			}
		}
		if count > 0 {
			return fmt.Errorf("%d are missing", count)
		}
		return nil
	})
}

// serve starts a step, which answers with an event if echo is set.
func (s *sightings) serve(t testing.TB, delay time.Duration, echo bool) (url string) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		value, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		s.see("", value)
		if time.Sleep(delay); echo {
			for _, name := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source", "Ce-Type"} {
				w.Header()[name] = r.Header[name]
			}
			_, _ = w.Write(value)
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func (s *sightings) compare(t *testing.T, where string, input *sightings) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last, lost, aborted, disordered := map[string]int{}, len(input.numbers), 0, 0
	for _, n := range s.numbers {
		if series, ok := input.series[n]; ok {
			if lost--; n < last[series] {
				disordered++
			}
			last[series] = n
		} else if n < 0 {
			aborted++
		}
	}
	t.Logf("%s: of %d records %d are lost, %d out of order and %d repeated; %d aborted records arrived", where, len(input.numbers), lost, disordered, s.repeats, aborted)
	if lost+aborted+disordered > 0 {
		t.Fail()
	}
}

func eachUserServer(t *testing.T, test func(*testing.T, func() userServer)) {
	if !long() {
		t.Skip("with SIDESTEP_LONG=1")
	}
	t.Run("kafka", func(t *testing.T) {
		t.Parallel()
		address := kafkaAddress(t)
		test(t, func() userServer { return newUserKafka(t, address) })
	})
	t.Run("nats", func(t *testing.T) {
		t.Parallel()
		test(t, func() userServer { return newUserNATS(t) })
	})
}

func awaitLag(t *testing.T, s userServer, most int64) (lag int64) {
	t.Helper()
	await.For(t, fmt.Sprint("a lag of at most ", most), func() error {
		time.Sleep(50 * time.Millisecond)
		if lag = s.lag(); lag < 0 || lag > most {
			return fmt.Errorf("it is %d", lag)
		}
		return nil
	})
	return lag
}

// SIDESTEP_RECORDS sets how many records follow the compacted records.
func TestKillsLoseAndReorderNoRecordOfASource(t *testing.T) {
	const compacted, kills = 10_000, 20
	records, err := strconv.Atoi(cmp.Or(os.Getenv("SIDESTEP_RECORDS"), "200000"))
	if err != nil || records < 1000 {
		t.Fatal("SIDESTEP_RECORDS: want a number of at least 1000")
	}
	each := records / kills
	eachUserServer(t, func(t *testing.T, newServer func() userServer) {
		server, input, step, output := newServer(), newSightings(), newSightings(), newSightings()
		kafka, _ := server.(*userKafka)
		if kafka != nil {
			kafka.produceCompacted(compacted)
		}
		source, sink := server.specs()
		d := install(t, sourcedFlow(source, step.serve(t, 0, true), sink), "")
		for i := range kills {
			server.produce(compacted+i*each, compacted+(i+1)*each)
			d.start(t)
			if kafka != nil && i == kills/2 {
				kafka.addPartitions()
			}
			lag := awaitLag(t, server, int64(each/4+rand.IntN(each/2)))
			d.kill()
			t.Logf("kill %d, at a lag of %d", i+1, lag)
		}
		d.start(t)
		awaitLag(t, server, 0)
		server.follow(false, input.see)
		server.follow(true, output.see)
		input.await(t, compacted, kills*each)
		output.await(t, compacted, kills*each)
		step.compare(t, "at the step", input)
		output.compare(t, "behind the sink", input)
	})
}

// Each kill hits the dispatcher that reads. It starts again only when the other dispatcher has taken over.
func TestASecondDispatcherTakesOverASource(t *testing.T) {
	const kills, each = 4, 3000
	eachUserServer(t, func(t *testing.T, newServer func() userServer) {
		server, input, step, output := newServer(), newSightings(), newSightings(), newSightings()
		source, sink := server.specs()
		// The small backlog keeps the source from reading all records before the kill.
		yaml := strings.Replace(sourcedFlow(source, step.serve(t, 20*time.Millisecond, true), sink), "PerKey", "PerKey, maxBacklog: 500", 1) + fmt.Sprintf(`---
{apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}, data: {backend: nats, nats: "url: nats://%s", claim-check: "store: file://%s"}}
`, brokertest.Start(t).Address, t.TempDir())
		key := filepath.Join(t.TempDir(), "key")
		drivertest.Must(t, os.WriteFile(key, []byte(strings.Repeat("key", 14)+"A"), 0o600))
		both := []*installation{install(t, yaml, ""), install(t, yaml, "")}
		for _, d := range both {
			d.args = []string{"--key", key}
			d.start(t)
		}
		for i := range kills {
			d := awaitReader(t, both)
			server.produce(i*each, (i+1)*each)
			lag := awaitLag(t, server, each*3/4)
			d.kill()
			t.Logf("kill %d, at a lag of %d", i+1, lag)
			awaitReader(t, both)
			d.start(t)
		}
		awaitLag(t, server, 0)
		server.follow(false, input.see)
		server.follow(true, output.see)
		input.await(t, 0, kills*each)
		output.await(t, 0, kills*each)
		step.compare(t, "at the step", input)
		output.compare(t, "behind the sink", input)
	})
}

// awaitReader returns the dispatcher that reads the source.
func awaitReader(t *testing.T, all []*installation) (reader *installation) {
	await.For(t, "a dispatcher to read", func() bool {
		time.Sleep(200 * time.Millisecond)
		for _, reader = range all {
			if reader.cmd == nil {
				continue
			}
			steps, _ := (&adminapi.Client{URL: "http://" + reader.admin, HTTP: http.DefaultClient}).Flows(t.Context(), adminapi.Choice{Channel: "orders-kn-source"})
			if len(steps) > 0 && steps[0].Stream != nil && steps[0].Stream.Ready() {
				return true
			}
		}
		return false
	})
	return reader
}

func TestASourcesBacklogTakesNoMemory(t *testing.T) {
	const records = 30_000
	eachUserServer(t, func(t *testing.T, newServer func() userServer) {
		peakWith := func(backlog int) int64 {
			server, step := newServer(), newSightings()
			server.produce(0, backlog)
			source, _ := server.specs()
			d := install(t, sourcedFlow(source, step.serve(t, 100*time.Millisecond, false), ""), "")
			d.start(t)
			defer d.kill()
			step.await(t, 0, records/2)
			return peakOf(d.cmd.Process.Pid)
		}
		small, large := peakWith(records), peakWith(10*records)
		t.Logf("the peak is %d MiB with a backlog of %d records, and %d MiB with ten times as many", small, records, large)
		if small == 0 || large > small*5/4 { // the margin is for the timing of garbage collections
			t.Fail()
		}
	})
}
