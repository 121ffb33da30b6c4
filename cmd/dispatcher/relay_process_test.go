package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// The reply is too large for memory and is streamed to the next step, so no complete copy exists when the dispatcher dies.
func TestKillingTheDispatcherWhileAStepReadsEarlyLosesNothing(t *testing.T) {
	t.Parallel()
	data := bytes.Repeat([]byte("an answer, "), 4<<20)
	reading, read := newMoment(), make(chan error, 10)
	var calls atomic.Int32
	first := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, name := range []string{"Ce-Id", "Ce-Source", "Ce-Type", "Ce-Specversion"} {
			w.Header().Set(name, r.Header.Get(name))
		}
		w.Header().Set("Content-Length", fmt.Sprint(len(data)))
		if calls.Add(1) > 1 {
			_, _ = w.Write(data)
			return
		}
		_, _ = w.Write(data[:4<<20])
		<-r.Context().Done()
	}))
	second := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var got bytes.Buffer
		_, err := io.CopyN(&got, r.Body, 1<<20)
		reading.now()
		if err == nil {
			_, err = got.ReadFrom(r.Body)
		}
		if err == nil && !bytes.Equal(got.Bytes(), data) {
			t.Errorf("the second step got a complete request with %d bytes of other data", got.Len())
		}
		read <- err
		w.WriteHeader(http.StatusAccepted)
	}))
	next := func() error {
		select {
		case err := <-read:
			return err
		case <-time.After(patience):
			t.Fatal("the second step has not come to the end of a request")
			return nil
		}
	}
	const noCheckpoint = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {dispatch: \"checkpointAfter: 10m\"}\n---\n"
	i := install(t, noCheckpoint+sequenceYAML("Always", patient, first, second), "")
	const event = `{"specversion": "1.0", "id": "1", "source": "s", "type": "t"}`
	answer, err := http.Post(i.start(t), "application/cloudevents+json", strings.NewReader(event))
	if err != nil {
		t.Fatal(err)
	}
	if answer.Body.Close(); answer.StatusCode != http.StatusAccepted {
		t.Fatalf("the event was answered %s", answer.Status)
	}
	reading.wait(t)
	i.kill()
	// The connection must be reset, because some servers mistake a truncated body for a complete one after a normal close.
	if err := next(); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the request that broke off ended with %v, want a reset", err)
	}
	i.start(t)
	if err := next(); err != nil {
		t.Errorf("after the restart the request ended with %v", err)
	}
}
