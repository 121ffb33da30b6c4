package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// callTimerCommand is the argument with which the test binary runs timeCalls, and no tests.
const callTimerCommand = "call-timer"

// postAndWait posts JSON to the flow at url, and waits for the flow's answer.
func postAndWait(url, body string) (status int, text string) {
	return ask(http.MethodPost, url, []byte(body), "Content-Type", "application/json", "Prefer", "wait=100")
}

// timeCalls calls the flow at url again and again, and prints how long each call took. If a call fails, it prints the answer and returns.
// When its stdin is closed, it first finishes the call in progress, so that a call that hangs is reported too.
//
// It needs a process of its own. While a test generates megabytes for many requests at once, its other goroutines wait up to a second
// for a processor, and that wait would count as the dispatcher's.
func timeCalls(url string) {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	for sleep.For(ctx, 50*time.Millisecond) {
		began := time.Now()
		status, text := postAndWait(url, "{}")
		if status != http.StatusOK {
			fmt.Printf("%d %.500q\n", status, text)
			return
		}
		fmt.Println(time.Since(began))
	}
}
