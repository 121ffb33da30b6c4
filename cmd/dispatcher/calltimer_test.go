package main

import (
	"fmt"
	"net/http"
	"time"
)

// callTimerCommand is the argument with which the test binary runs timeCalls, and no tests.
const callTimerCommand = "call-timer"

// timeCalls calls the flow at url again and again, and prints how long each call took. Its last line describes the failure.
//
// It needs a process of its own. While a test generates megabytes for many requests at once, its other goroutines wait up to a second
// for a processor, and that wait would count as the dispatcher's.
func timeCalls(url string) {
	for {
		time.Sleep(50 * time.Millisecond)
		began := time.Now()
		status, text := ask(http.MethodPost, url, []byte("{}"), "Content-Type", "application/json", "Prefer", "wait=100")
		if status != http.StatusOK {
			fmt.Printf("%d %.500q\n", status, text)
			return
		}
		fmt.Println(time.Since(began))
	}
}
