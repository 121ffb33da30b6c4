// Package await lets a test poll until a condition holds.
package await

import (
	"errors"
	"testing"
	"time"
)

// defaultTimeout only serves to end a hanging test. It is generous, because the machine may be overloaded.
const defaultTimeout = 3 * time.Minute

// A Condition holds once it returns true or a nil error. A non-nil error describes the current state.
type Condition interface {
	func() bool | func() error
}

var errFalse = errors.New("it is not so")

// For returns once the condition holds, and ends the test if it never does.
// Under testing/synctest it waits in simulated time.
func For[C Condition](t testing.TB, what string, holds C) {
	t.Helper()
	Within(t, defaultTimeout, what, holds)
}

// Within is like For with a custom timeout. Use it for slower work, or when the time limit itself is under test.
func Within[C Condition](t testing.TB, limit time.Duration, what string, holds C) {
	t.Helper()
	end := time.Now().Add(limit)
	for pause := time.Millisecond; ; pause = min(pause+time.Millisecond/2, 5*time.Millisecond) {
		asked := time.Now()
		err := ask(holds)
		if err == nil {
			return
		}
		if asked.After(end) {
			t.Fatalf("waited %v for %s: %v", limit, what, err)
		}
		// Poll an expensive condition less often, so that it does not slow down the awaited work.
		time.Sleep(min(max(pause, 4*time.Since(asked)), 100*time.Millisecond))
	}
}

// Through calls try until it succeeds. It retries only after the given transient error; any other error fails the test.
func Through(t testing.TB, passing error, what string, try func() error) {
	t.Helper()
	For(t, what, func() error {
		err := try()
		if err != nil && !errors.Is(err, passing) {
			t.Fatalf("%s: %v", what, err)
		}
		return err
	})
}

func ask(condition any) error {
	if check, ok := condition.(func() error); ok {
		return check()
	}
	if condition.(func() bool)() {
		return nil
	}
	return errFalse
}
