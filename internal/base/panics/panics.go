// Package panics keeps a bug in the work on one record, request or object from ending the process.
//
// Code that contains a panic gives back its budget and its locks in deferred calls, and tells its user ErrInternal. In a
// test binary only Injected is contained: any other panic still fails the test.
package panics

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
)

// ErrInternal is all that a sender or a dead letter says of a panic. The value of a panic may quote other users' data.
var ErrInternal = errors.New("internal error")

// Injected is the value with which a test panics on purpose.
type Injected struct{}

// site identifies the code that has panicked, by its innermost calls.
type site [8]uintptr

var (
	count  atomic.Uint64
	logged sync.Map // the sites whose stack is in the log
)

// Count returns how many panics this process has contained.
func Count() uint64 { return count.Load() }

// Contain returns the error of work, or ErrInternal if work panics. attrs say in the log what the work was about.
func Contain(log *slog.Logger, work func() error, attrs ...any) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = Caught(log, v, attrs...)
		}
	}()
	return work()
}

// Caught counts and logs a panic, and returns ErrInternal. It is for hot paths, where the attrs of Contain would be
// allocated for each call: the deferred function that has recovered v calls it. Each site's stack is logged once.
func Caught(log *slog.Logger, v any, attrs ...any) error {
	if _, onPurpose := v.(Injected); testing.Testing() && !onPurpose {
		panic(v)
	}
	count.Add(1)
	attrs = append(attrs, "panic", fmt.Sprint(v))
	var at site
	runtime.Callers(3, at[:]) // from the panic on
	if _, again := logged.LoadOrStore(at, true); !again {
		attrs = append(attrs, "stack", string(debug.Stack()))
	}
	log.Error("internal error: this is a bug in Sidestep, please report it with its stack, which is logged once", attrs...)
	return ErrInternal
}
