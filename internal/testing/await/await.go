// Package await lets a test wait for a condition that gives no signal.
package await

import (
	"errors"
	"testing"
	"time"
)

// patience is no claim about speed, as the machine may be overloaded: it only ends a test that hangs.
const patience = 3 * time.Minute

// A Condition holds once it returns true, or nil. An error describes the present state.
type Condition interface {
	func() bool | func() error
}

var errFalse = errors.New("it is not so")

// For returns once the condition holds, and ends the test if it never does.
// Under testing/synctest it waits in simulated time.
func For[C Condition](t testing.TB, what string, holds C) {
	t.Helper()
	Within(t, patience, what, holds)
}

// Within is For with a limit of its own: for slower work, or where the test is about the limit.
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
		// A costly question is asked less often, or it would slow down the awaited work.
		time.Sleep(min(max(pause, 4*time.Since(asked)), 100*time.Millisecond))
	}
}

// Through repeats try while it fails with the passing error, and ends the test at any other.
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
