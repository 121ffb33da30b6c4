package backend

import "context"

type pipelineKey struct{}

// Pipelined returns a context for a Publish that the caller wants to follow with another, without waiting for the confirmation. The backend
// calls sent once the record is ahead of all later pipelined records of its log. A record whose write fails or is repeated loses that place,
// unless it has a Turn.
//
// A backend may call sent several times, or never: the caller then waits for Publish to return. A nil function turns pipelining off.
func Pipelined(ctx context.Context, sent func()) context.Context {
	return context.WithValue(ctx, pipelineKey{}, sent)
}

// OnSent returns the function that was passed to Pipelined, or nil.
func OnSent(ctx context.Context) func() {
	sent, _ := ctx.Value(pipelineKey{}).(func())
	return sent
}
