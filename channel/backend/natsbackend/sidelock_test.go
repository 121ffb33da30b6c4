package natsbackend

import (
	"context"
	"errors"
	"testing"
)

func TestAListOfSideLogsThatWaitsForAnotherEndsWithItsContext(t *testing.T) {
	b := &Backend{side: sideLogs{turn: make(chan struct{}, 1)}}
	if err := b.side.lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := b.SideLogs(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the context's error", err)
	}
}
