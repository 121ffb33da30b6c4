package claimcheck

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A payload that is costly to get again may wait for room, with its sender's connection open. The waiting payloads may be what fills the
// store, so they give up one after another, the latest first: the nth payload of a namespace waits an extra 1/n of extraPatience.
const (
	extraPatience = 2 * time.Minute
	roomPoll      = 250 * time.Millisecond
	// The free space is known only roughly, so such payloads leave 1/marginShare of the store free, up to maxMargin.
	marginShare = 32
	maxMargin   = 16 << 20
)

// ErrNoRoom means that a payload has waited for room in vain. It wraps ErrFull.
var ErrNoRoom = fmt.Errorf("no room was freed in time: %w", ErrFull)

type patienceKey struct{}

// WithPatience returns a context in which Checkroom.Store waits for room, if the store reports its free space. If the two bounds of the
// wait conflict, most applies.
func WithPatience(ctx context.Context, least, most time.Duration) context.Context {
	return context.WithValue(ctx, patienceKey{}, patience{left: least, most: most})
}

// patience is how long one payload may still wait for room.
type patience struct {
	ctx        context.Context
	left, most time.Duration
	begun      bool
}

// patienceIn returns nil unless ctx comes from WithPatience.
func patienceIn(ctx context.Context) *patience {
	if p, has := ctx.Value(patienceKey{}).(patience); has {
		return &patience{ctx: ctx, left: p.left, most: p.most}
	}
	return nil
}

// keepWithinRoom returns when the n bytes that were just counted fit, and the following bytes too. The n bytes do not count during a
// wait, or the next check of the free space would take them for written.
func (c *charge) keepWithinRoom(n, following int64) error {
	for !c.fits(following) {
		c.count(-n)
		if err := c.awaitRoom(n + following); err != nil {
			return err
		}
		c.count(n)
	}
	return nil
}

func (c *charge) awaitRoom(following int64) error {
	p, place := c.patience, c.usage.addWaiting(c.namespace, 1)
	defer c.usage.addWaiting(c.namespace, -1)
	if !p.begun {
		p.begun, p.left = true, min(p.left+extraPatience/time.Duration(place), p.most)
	}
	for p.left > 0 {
		pause := roomPoll + rand.N(roomPoll) // at random, so that the first payload to wake can take the room before the others start
		if p.left -= pause; !sleep.For(p.ctx, pause) {
			return context.Cause(p.ctx)
		}
		if c.fits(following) {
			return nil
		}
	}
	c.end()
	return ErrNoRoom
}

func (c *charge) fits(following int64) bool {
	u := c.usage
	u.mu.Lock()
	share, _ := u.shareLeft(c.namespace)
	alone, free := u.alone, u.capacity-u.written()-u.margin
	u.mu.Unlock()
	return alone == nil || following <= free && (following <= share || alone())
}

// addWaiting changes the number of a namespace's payloads that wait for room, and returns the new number.
func (u *usage) addWaiting(namespace string, n int64) int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.waiting.Add(namespace, n)
	return u.waiting.Of(namespace)
}
