package panics

import "log/slog"

// AsError stores ErrInternal in *err if its caller panics, and must be deferred. It is for code that has no logger, and
// runs in a goroutine beside the request or record that it serves, such as the reader of a payload. The error reaches
// that work as any other. The line goes to slog's default logger.
func AsError(err *error) {
	if v := recover(); v != nil {
		*err = Caught(slog.Default(), v)
	}
}
