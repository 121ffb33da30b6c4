package backend

import "context"

type confirmKey struct{ sideLogsOnly bool }

// ConfirmEmpty returns a context in which Lag guards against a stale replica before it reports a log as empty or missing. Use it
// if a wrong answer would lose or reorder records. It can cost a write, plus a one-second delay if the log still stores acked records.
func ConfirmEmpty(ctx context.Context) context.Context {
	return context.WithValue(ctx, confirmKey{}, true)
}

// ConfirmEmptySideLogs is like ConfirmEmpty, but only for side logs. It is cheap enough to repeat while a group drains.
func ConfirmEmptySideLogs(ctx context.Context) context.Context {
	return context.WithValue(ctx, confirmKey{sideLogsOnly: true}, true)
}

// MustConfirmEmpty tells a backend whether the caller of Lag has asked for ConfirmEmpty.
func MustConfirmEmpty(ctx context.Context, log string) bool {
	return ctx.Value(confirmKey{}) != nil || ctx.Value(confirmKey{sideLogsOnly: true}) != nil && MainLog(log) != log && !IsPartition(log)
}
