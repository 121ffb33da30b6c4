package backend

import "context"

type confirmKey struct{ sideLogsOnly bool }

// ConfirmEmpty returns a context that makes Lag double-check an "empty" or "not found" result, which may come from a stale replica. Use it
// if a wrong result would lose or reorder records. The check can cost a write, plus one second if the log still stores acked records.
func ConfirmEmpty(ctx context.Context) context.Context {
	return context.WithValue(ctx, confirmKey{}, true)
}

// ConfirmEmptySideLogs is like ConfirmEmpty, but Lag double-checks only side logs. That is cheap enough for polling until a backlog is
// empty.
func ConfirmEmptySideLogs(ctx context.Context) context.Context {
	return context.WithValue(ctx, confirmKey{sideLogsOnly: true}, true)
}

// MustConfirmEmpty tells a backend whether the caller of Lag has asked for ConfirmEmpty.
func MustConfirmEmpty(ctx context.Context, log string) bool {
	return ctx.Value(confirmKey{}) != nil || ctx.Value(confirmKey{sideLogsOnly: true}) != nil && MainLog(log) != log && !IsPartition(log)
}
