package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

const (
	calls  = 5
	atOnce = 32
)

// document is the data of each call: 1 KiB.
type document struct {
	N   int    `json:"n"`
	Pad string `json:"pad"`
}

var (
	pad    = strings.Repeat("x", 1024-len(`{"n":0,"pad":""}`))
	input  = []byte(`{"n":0,"pad":"` + pad + `"}`)
	client = &http.Client{Timeout: time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: 2 * atOnce}}
)

// count is the step's handler. It increments N, and replies with a CloudEvent if the request was one.
func count(w http.ResponseWriter, r *http.Request) {
	var d document
	if err := json.NewDecoder(r.Body).Decode(&d); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	d.N++
	for _, name := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source", "Ce-Type", "Content-Type"} {
		w.Header()[name] = r.Header[name]
	}
	_ = json.NewEncoder(w).Encode(d) // fails only if the caller has disconnected
}

type contender struct {
	name, url string
	event     bool        // the input must be a CloudEvent
	on        *dispatcher // nil for another engine
	beside    *contender  // the baseline to compare with; nil for this build's workflow

	runs        atomic.Int64
	records     float64   // total log records that the runs used
	took, rates []float64 // latency and throughput per round
}

func (c *contender) post(ctx context.Context, prefer string) (status int, body []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, bytes.NewReader(input))
	if err != nil {
		return 0, nil, err
	}
	req.Header = http.Header{"Content-Type": {"application/json"}, "Prefer": {prefer}}
	if id := strconv.FormatInt(c.runs.Add(1), 10); c.event {
		for name, value := range map[string]string{"Ce-Specversion": "1.0", "Ce-Id": id, "Ce-Source": "/bench", "Ce-Type": "count"} {
			req.Header.Set(name, value)
		}
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}

func (c *contender) runOnce(ctx context.Context) error {
	status, body, err := c.post(ctx, "wait=30")
	if d := (document{}); err == nil && (json.Unmarshal(body, &d) != nil || d != document{calls, pad}) {
		err = fmt.Errorf("%s answers %d: %.200s", c.name, status, body)
	}
	return err
}

// together starts atOnce goroutines, which call f repeatedly as long as more() is true.
func together(ctx context.Context, more func() bool, f func(context.Context) error) error {
	group, ctx := errgroup.WithContext(ctx)
	for range atOnce {
		group.Go(func() (err error) {
			for err == nil && more() {
				err = f(ctx)
			}
			return err
		})
	}
	return group.Wait()
}

func (c *contender) takeTurn(ctx context.Context, length time.Duration, counts bool) error {
	before, err := c.on.settled(ctx)
	if err != nil {
		return err
	}
	var took []float64
	for end := time.Now().Add(length); len(took) == 0 || time.Now().Before(end); {
		began := time.Now()
		if err := c.runOnce(ctx); err != nil {
			return err
		}
		took = append(took, time.Since(began).Seconds()*1000)
	}
	began, runs := time.Now(), c.runs.Load()
	if err := together(ctx, func() bool { return time.Since(began) < length }, c.runOnce); err != nil {
		return err
	}
	if slices.Sort(took); counts {
		c.took, c.rates = append(c.took, stats.Quantile(took, 0.5)), append(c.rates, float64(c.runs.Load()-runs)/time.Since(began).Seconds())
	}
	time.Sleep(length / 10) // wait for the last acks before counting them; they come after the responses
	after, err := c.on.settled(ctx)
	c.records += after - before
	return err
}

// settled returns how many records the dispatcher has acked, or 0 if d is nil.
func (d *dispatcher) settled(ctx context.Context) (n float64, err error) {
	if d == nil {
		return 0, nil
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, d.admin+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "sidestep_records_total{") {
			value, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			n += value
		}
	}
	return n, err
}

// memoryOfSleepers starts n runs that sleep, and reports the dispatcher's memory once all of them are suspended.
func memoryOfSleepers(ctx context.Context, d *dispatcher, n int) (string, error) {
	began := time.Now()
	c := &contender{url: d.base + "sleeps"}
	var begun atomic.Int64
	err := together(ctx, func() bool { return begun.Add(1) <= int64(n) }, func(ctx context.Context) error {
		status, body, err := c.post(ctx, "")
		if err == nil && status != http.StatusAccepted {
			err = fmt.Errorf("a run that is to sleep gets %d: %.200s", status, body)
		}
		return err
	})
	for asleep := 0.0; err == nil && asleep < float64(n); time.Sleep(100 * time.Millisecond) {
		asleep, err = d.settled(ctx)
	}
	if err != nil {
		return "", err
	}
	took := time.Since(began)
	const restAfterLoad = 30 * time.Second // time for the store to free its caches after a million runs
	time.Sleep(restAfterLoad * time.Duration(min(n, 1e6)) / 1e6)
	resident, err := process.Memory(d.PID(), process.Resident)
	if err != nil {
		return "", err
	}
	peak, err := process.Memory(d.PID(), process.Peak)
	return fmt.Sprintf("With %s runs of 1 KiB asleep, the dispatcher and its embedded NATS have %d MiB resident. Starting them took %.0f s, and %d MiB at most.",
		stats.Number(float64(n), 0), resident>>20, took.Seconds(), peak>>20), err
}
