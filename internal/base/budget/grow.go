package budget

import (
	"context"
	"slices"
)

// grower is a caller that is blocked in Grow.
type grower struct {
	held, n int64
	granted chan struct{}
}

// Grow waits for n more bytes. It is for a caller that already holds some bytes, and passes their number as "held". Acquire could deadlock
// here: such callers might fill the budget, and then all wait for more. Grow avoids this by not counting the bytes that its waiting callers
// hold, so it may exceed the budget. If ctx ends first, Grow takes nothing and returns the context's error.
func (b *Budget) Grow(ctx context.Context, held, n int64) error {
	b.mu.Lock()
	if len(b.growers) == 0 && b.used-held <= b.total {
		b.used += n
		b.mu.Unlock()
		return nil
	}
	g := &grower{held: held, n: n, granted: make(chan struct{})}
	b.growers, b.growersHold = append(b.growers, g), b.growersHold+held
	b.grantGrowers()
	b.mu.Unlock()
	select {
	case <-g.granted:
		return nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.growers, g)
	if i < 0 {
		return nil // granted just as ctx ended, so the caller owns the bytes
	}
	b.growers, b.growersHold = slices.Delete(b.growers, i, i+1), b.growersHold-held
	return context.Cause(ctx)
}

func (b *Budget) grantGrowers() {
	for len(b.growers) > 0 && b.used-b.growersHold <= b.total {
		g := b.growers[0]
		b.growers, b.growersHold, b.used = b.growers[1:], b.growersHold-g.held, b.used+g.n
		close(g.granted)
	}
}
