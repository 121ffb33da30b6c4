package main

import (
	"crypto/rand"
	"net/http"
	"slices"
	"testing"
	"time"
)

// BenchmarkAnswer measures how long a caller waits for the result of a flow with five fast steps. For comparison, each iteration
// also posts two events without waiting. "way" is the time until the last step responds, and "delivered" is the time until a
// sixth endpoint receives that response.
//
//	go test -run '^$' -bench Answer -benchtime 3000x ./cmd/dispatcher
func BenchmarkAnswer(b *testing.B) {
	data := make([]byte, 1<<10)
	text, ended := string(data), make(chan time.Time, 1)
	step := startEndpoint(b, forgetful(func(*http.Request) string { return text }))
	last := startEndpoint(b, forgetful(func(*http.Request) string {
		ended <- time.Now()
		return text
	}))
	url := install(b, sequenceYAML("Always", "", step, step, step, step, last), "").start(b)
	longer := install(b, sequenceYAML("Always", "", step, step, step, step, step, last), "").start(b)
	var way, delivered, answer, withToken []time.Duration
	post := func(url string) time.Duration {
		began := time.Now()
		if status, text := ask(http.MethodPost, url, data, "Ce-Specversion", "1.0", "Ce-Id", "1", "Ce-Source", "/test", "Ce-Type", "order"); status != http.StatusAccepted {
			b.Fatalf("got %d, %q", status, text)
		}
		return (<-ended).Sub(began)
	}
	call := func(headers ...string) time.Duration {
		began := time.Now()
		if status, text := callFlow(url, "1", data, headers...); status != http.StatusOK {
			b.Fatalf("got %d, %q", status, text)
		}
		defer func() { <-ended }()
		return time.Since(began)
	}
	for b.Loop() {
		time.Sleep(time.Millisecond) // let the dispatcher ack the previous event
		way = append(way, post(url))
		time.Sleep(time.Millisecond)
		delivered = append(delivered, post(longer))
		time.Sleep(time.Millisecond)
		answer = append(answer, call())
		time.Sleep(time.Millisecond)
		withToken = append(withToken, call("Sidestep-Token", rand.Text()))
	}
	median := func(all []time.Duration) float64 {
		slices.Sort(all)
		return float64(all[len(all)/2])
	}
	b.ReportMetric(median(way)/1e3, "way-µs")
	b.ReportMetric(median(answer)/median(way), "answer/way")
	b.ReportMetric(median(answer)/median(delivered), "answer/delivered")
	b.ReportMetric(median(withToken)/median(way), "token/way")
}
