// Package panics keeps a panic in the handling of one record, request or object from crashing the process.
//
// Code whose panics are recovered must use defer to release its locks and memory budget. A recovered panic becomes ErrInternal.
// In a test binary only the panic value Injected is recovered, so that a real panic still fails the test.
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

// ErrInternal stands in for a panic in responses and dead letters. It omits the panic value, which may hold other users' data.
var ErrInternal = errors.New("internal error")

// Injected is the value with which a test panics on purpose.
type Injected struct{}

// site identifies where a panic happened. It holds the top frames of the stack.
type site [8]uintptr

var (
	count  atomic.Uint64
	logged sync.Map // set of sites whose stack has been logged
)

// Count returns how many panics this process has recovered from.
func Count() uint64 { return count.Load() }

// Contain returns the error of work, or ErrInternal if work panics. attrs are added to the panic's log message.
func Contain(log *slog.Logger, work func() error, attrs ...any) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = Caught(log, v, attrs...)
		}
	}()
	return work()
}

// Caught counts and logs the recovered panic value v, and returns ErrInternal. Call it from the deferred function that called recover. It
// suits hot paths better than Contain, which allocates attrs even without a panic. The stack is logged only for the first panic at each
// place.
func Caught(log *slog.Logger, v any, attrs ...any) error {
	if _, onPurpose := v.(Injected); testing.Testing() && !onPurpose {
		panic(v)
	}
	count.Add(1)
	attrs = append(attrs, "panic", fmt.Sprint(v))
	var at site
	runtime.Callers(3, at[:]) // skip Callers, Caught and the deferred function
	if _, again := logged.LoadOrStore(at, true); !again {
		attrs = append(attrs, "stack", string(debug.Stack()))
	}
	log.Error("internal error: this is a bug in Sidestep, please report it with its stack, which is logged once", attrs...)
	return ErrInternal
}
