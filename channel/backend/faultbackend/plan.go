package faultbackend

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Op is an operation of a backend or of one of its subscriptions.
type Op int

// Each Op stands for the method of the same name. CloseSubscription stands for Subscription.Close.
const (
	EnsureLog Op = iota
	DeleteLog
	EnsureGroup
	DeleteGroup
	Seal
	Lag
	Publish
	Room
	Subscribe
	Receive
	Ack
	CloseSubscription
	Close
	ops // the number of operations
)

func (o Op) String() string {
	names := [ops]string{
		"ensure log", "delete log", "ensure group", "delete group", "seal", "lag", "publish", "room",
		"subscribe", "receive", "ack", "close subscription", "close",
	}
	if o < 0 || o >= ops {
		return fmt.Sprintf("op %d", int(o))
	}
	return names[o]
}

// Call describes one call of a backend method, for which a Plan chooses a fault.
type Call struct {
	Op Op
	// N counts the calls of this Op on this Backend, from 1.
	N int
	// Log and Group are the call's arguments, or its subscription's log and group.
	Log, Group string
}

// Action is the effect of a Fault on a call.
type Action int

const (
	// Pass lets the call through. It is the zero Action.
	Pass Action = iota
	// Fail skips the call and returns Fault.Err.
	Fail
	// LoseConfirmation simulates a lost response: the call takes effect, but returns Fault.Err. For Receive, this means that the caller
	// never sees the record, which stays unacked until the subscription closes.
	LoseConfirmation
	// Drop pretends that the call succeeded, and returns zero values. A dropped Receive skips one record and waits for the next. A dropped
	// Subscribe fails.
	Drop
	// Duplicate performs the call twice. Publish stores a second copy, bypassing deduplication. Receive returns the same record again on
	// the next call, marked as redelivered. Subscribe is unaffected.
	Duplicate
)

// Fault is the fault injected into one call. The zero value lets the call through.
type Fault struct {
	// Delay is the time to wait before the call. If the context ends first, the call has no effect and returns the context's error.
	Delay time.Duration
	Do    Action
	// Err is the error that Fail and LoseConfirmation wrap. It defaults to backend.ErrUnavailable, or backend.ErrFull for Room.
	Err error
}

// Plan chooses the Fault for a call. It is never called twice at the same time for one Backend. A
// nil Plan lets everything through.
type Plan func(Call) Fault

// Rule injects a fault into a range of calls of one operation. See Script.
type Rule struct {
	Op Op
	// First and Last are the range of calls that the rule covers, counted from 1. If Last is 0, only call First is covered. If
	// Last is negative, the range has no end.
	First, Last int
	Fault       Fault
}

func (r Rule) covers(c Call) bool {
	if c.Op != r.Op || c.N < r.First {
		return false
	}
	return r.Last < 0 || c.N <= max(r.First, r.Last)
}

// Script returns a plan made of rules. The first rule that covers a call applies.
func Script(rules ...Rule) Plan {
	return func(c Call) Fault {
		for _, r := range rules {
			if r.covers(c) {
				return r.Fault
			}
		}
		return Fault{}
	}
}

// Chance gives the probability, from 0 to 1, of injecting Fault into a call of Op.
type Chance struct {
	Op          Op
	Probability float64
	Fault       Fault
}

// Random returns a plan of random faults. With the same seed, the nth call of an operation always gets the same fault, however
// the calls interleave. Chances are tried in order, and the first hit applies.
func Random(seed uint64, chances ...Chance) Plan {
	return func(c Call) Fault {
		dice := rand.New(rand.NewPCG(seed, uint64(c.Op)<<48|uint64(c.N)))
		for _, ch := range chances {
			if ch.Op == c.Op && dice.Float64() < ch.Probability {
				return ch.Fault
			}
		}
		return Fault{}
	}
}

// error returns the error that Fail and LoseConfirmation report.
func (f Fault) error(c Call) error {
	err := f.Err
	switch {
	case err != nil:
	case c.Op == Room:
		err = backend.ErrFull
	default:
		err = backend.ErrUnavailable
	}
	return fmt.Errorf("%s %d: fault injected: %w", c.Op, c.N, err)
}

// wait sleeps for f.Delay. It returns false if done is closed first.
func (f Fault) wait(done <-chan struct{}) bool {
	if f.Delay <= 0 {
		return true
	}
	t := time.NewTimer(f.Delay)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-done:
		return false
	}
}
