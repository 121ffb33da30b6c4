package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"

	cloudevents "github.com/cloudevents/sdk-go/v2"
)

// flaky simulates an unreliable service. It answers 400 to events whose type ends in ".bad", and 503 to the first two attempts at
// any other event. The third attempt goes to the wrapped step.
type flaky struct {
	step step

	mu    sync.Mutex     // guards tried
	tried map[string]int // failures, by event
}

// maxTried limits the size of flaky.tried, which would otherwise grow with every event that is never retried.
const maxTried = 10_000

func (f *flaky) handle(ctx context.Context, path string, in cloudevents.Event) (outcome, error) {
	const failures = 2
	if strings.HasSuffix(in.Type(), ".bad") {
		return outcome{}, refuse(http.StatusBadRequest, "an event of type %s is of no use", in.Type())
	}
	n := f.attempt(in.Source()+" "+in.ID(), failures)
	if n <= failures {
		return outcome{}, refuse(http.StatusServiceUnavailable, "attempt %d fails", n)
	}
	out, err := f.step(ctx, path, in)
	out.note += fmt.Sprintf(", attempt %d", n)
	return out, err
}

// attempt counts an attempt for key and returns its number, from 1. After the planned failures and one success, the key is forgotten.
func (f *flaky) attempt(key string, failures int) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.tried[key] + 1
	switch {
	case n > failures:
		delete(f.tried, key)
	case len(f.tried) < maxTried || n > 1:
		f.tried[key] = n
	}
	return n
}
