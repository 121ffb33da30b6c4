package backend

import "context"

type confirmKey struct{ sideLogsOnly bool }

// ConfirmEmpty returns a context that makes Admin.Lag double-check before it reports a log as empty or missing. Lag's first answer may come
// from a stale replica. Use ConfirmEmpty where a wrong answer would lose or reorder records. It also makes GroupBrowser.BrowseGroup show
// each record whose ack could still be lost.
//
// The check is costly. It may write to the broker, and may take an extra second if the broker has not yet deleted the acked records.
func ConfirmEmpty(ctx context.Context) context.Context {
	return context.WithValue(ctx, confirmKey{}, true)
}

// ConfirmEmptySideLogs returns a context that makes Admin.Lag double-check before it reports a side log as empty. Unlike ConfirmEmpty, it
// does not affect main logs, so it is cheap enough for polling.
func ConfirmEmptySideLogs(ctx context.Context) context.Context {
	return context.WithValue(ctx, confirmKey{sideLogsOnly: true}, true)
}

// MustConfirmEmpty reports whether a backend's Lag method must double-check before it reports the log as empty. See ConfirmEmpty.
func MustConfirmEmpty(ctx context.Context, log string) bool {
	return ctx.Value(confirmKey{}) != nil || ctx.Value(confirmKey{sideLogsOnly: true}) != nil && MainLog(log) != log && !IsPartition(log)
}
