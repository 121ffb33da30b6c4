package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// The test uses a minimal fake Broker, which routes each event and reply to a step by its type.
func TestARoundTellsHowLongEachEventTook(t *testing.T) {
	s := &steps{came: make(map[string]*[length]time.Time), last: make(chan string, 16)}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /step/{number}", s.step)
	mux.HandleFunc("GET /round", s.round)
	server := httptest.NewServer(mux)
	defer server.Close()
	pass := func(h http.Header, body string) (http.Header, string, error) {
		to := server.URL + "/step/" + strings.TrimPrefix(h.Get("Ce-Type"), "step")
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, to, strings.NewReader(body))
		if err != nil {
			return nil, "", err
		}
		req.Header = h
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return nil, "", err
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		return resp.Header, string(b), err
	}
	broker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		h, body := r.Header, string(b)
		for err == nil && h.Get("Ce-Type") != "" {
			time.Sleep(time.Millisecond)
			h, body, err = pass(h, body)
		}
		if err != nil {
			t.Error(err)
		}
		w.WriteHeader(http.StatusAccepted)
	}))
	defer broker.Close()
	resp, err := http.Get(server.URL + "/round?events=3&to=" + broker.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var all []sample
	if err := json.NewDecoder(resp.Body).Decode(&all); err != nil || len(all) != 3 {
		t.Fatalf("%v, %v", all, err)
	}
	for _, one := range all {
		if one.Hop < 1000 || one.Way < one.Hop*(length-1) {
			t.Errorf("a hop took %.0f µs, and the way %.0f", one.Hop, one.Way)
		}
	}
}

func TestTheReportComparesWithinEachRound(t *testing.T) {
	r := &results{
		options: options{rounds: 3, events: 10},
		hop:     map[string][]float64{ours: {100, 110, 100}, theirs: {1000, 1100, 1200}},
		way:     map[string][]float64{ours: {5000, 5000, 5000}, theirs: {10000, 10000, 11000}},
		worst:   map[string][]float64{ours: {9000, 9000, 9000}, theirs: {20000, 20000, 20000}},
	}
	text := r.report("a machine")
	for _, want := range []string{
		"| hop p50, µs | 1,100 (1,000–1,200) | 100 (100–110) | 10.00 (10.00–12.00) |\n",
		"| from the POST to the last step, p50, ms | 10.0 (10.0–11.0) | 5.0 (5.0–5.0) | 2.00 (2.00–2.20) |\n",
		"Rounds: 3, each with 10 events",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
	if n := strings.Count((&options{namespace: "n"}).objects(), "kind: Trigger"); n != 2*length {
		t.Error(fmt.Sprint(n, " Triggers"))
	}
}
