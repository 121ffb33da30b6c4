package panics

import "log/slog"

// AsError recovers from a panic, logs it to slog's default logger, and stores ErrInternal in *err. It must be deferred. It is for
// code that runs on a helper goroutine and has no logger, such as a payload reader. The request or record being served then sees
// an ordinary error.
func AsError(err *error) {
	if v := recover(); v != nil {
		*err = Caught(slog.Default(), v)
	}
}
