package backend

import "context"

type confirmKey struct{ sideLogsOnly bool }

// ConfirmEmpty returns a context that makes Lag double-check before it reports a log as empty or missing, because a stale replica can get
// that wrong. Use it where such a mistake would lose or reorder records. The check may write to the broker. If the log still stores acked
// records, the check may take one second longer.
func ConfirmEmpty(ctx context.Context) context.Context {
	return context.WithValue(ctx, confirmKey{}, true)
}

// ConfirmEmptySideLogs is a cheaper ConfirmEmpty, suitable for polling: Lag double-checks side logs, but not main logs.
func ConfirmEmptySideLogs(ctx context.Context) context.Context {
	return context.WithValue(ctx, confirmKey{sideLogsOnly: true}, true)
}

// MustConfirmEmpty tells a backend whether the caller of Lag has asked for ConfirmEmpty.
func MustConfirmEmpty(ctx context.Context, log string) bool {
	return ctx.Value(confirmKey{}) != nil || ctx.Value(confirmKey{sideLogsOnly: true}) != nil && MainLog(log) != log && !IsPartition(log)
}
