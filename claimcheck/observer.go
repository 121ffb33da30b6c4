package claimcheck

import "time"

// Observer gets the events of a Checkroom, for metrics. Its methods are called by many goroutines
// and must not block.
type Observer interface {
	// Stored reports that a payload of size bytes was stored.
	Stored(size int64, took time.Duration)
	// Fetched reports that n bytes of a payload were read, from the store or from the cache. whole is true if these bytes
	// complete a read of the entire payload.
	Fetched(n int64, whole bool)
	// Reused reports that a payload was not stored because an equal payload already exists.
	Reused(size int64)
	// Deleted reports that a payload was deleted before its expiry because it is no longer needed.
	Deleted(size int64)
	// Swept reports that an expired object was deleted.
	Swept(size int64)
	// Failed reports that op failed with err.
	Failed(op Op, err error)
}

// Op is an operation of a Checkroom.
type Op string

// The operations that can fail.
const (
	OpStore  Op = "store"
	OpFetch  Op = "fetch"
	OpRenew  Op = "renew"
	OpDelete Op = "delete"
	OpSweep  Op = "sweep"
	OpQuota  Op = "quota"
)

// unobserved is the default Observer, which ignores all events.
type unobserved struct{}

func (unobserved) Stored(int64, time.Duration) {}
func (unobserved) Fetched(int64, bool)         {}
func (unobserved) Reused(int64)                {}
func (unobserved) Deleted(int64)               {}
func (unobserved) Swept(int64)                 {}
func (unobserved) Failed(Op, error)            {}
