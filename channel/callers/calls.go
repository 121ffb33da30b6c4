package callers

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

const (
	// bytesPerCall sets how many requests may wait for an answer: one per 64 KiB of the memory budget, or 4,096 by default. This memory is
	// not actually reserved. If it were, waiting requests could leave none for processing their events.
	bytesPerCall = 64 << 10

	// A request's poll interval is a tenth of the time that it has waited so far. Polling thus adds at most 10% to the latency of
	// an answer from another process.
	pollDivisor     = 10
	minPollInterval = time.Millisecond
	maxPollInterval = time.Second
	// maxConcurrentReads limits the load that all requests together put on the Store.
	maxConcurrentReads = 16
	// storeTimeout limits each Store operation.
	storeTimeout = 5 * time.Second
)

// Calls tracks the requests in this process that are waiting for answers. It is safe for concurrent use.
type Calls struct {
	store   Store
	budget  *budget.Budget
	reading chan struct{} // semaphore for reads from the Store
	ended   chan struct{}
	end     sync.Once

	mu          sync.Mutex
	posts       map[string]*Call   // the request that posted each event, keyed by caller ID
	waiters     map[string][]*Call // all waiting requests, keyed by caller ID
	waiting     int
	byNamespace map[string]int
	turnedAway  uint64
}

// New returns Calls that find answers in store. Answers in memory are charged to b.
func New(store Store, b *budget.Budget) *Calls {
	s := &Calls{
		store: store, budget: b, reading: make(chan struct{}, maxConcurrentReads), ended: make(chan struct{}),
		posts: make(map[string]*Call), waiters: make(map[string][]*Call), byNamespace: make(map[string]int),
	}
	if notes, ok := store.(*Notes); ok {
		notes.calls = s
	}
	return s
}

// wake makes a caller's waiting requests read the Store. It is called after this process has stored the answer.
func (s *Calls) wake(caller flow.Caller) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.waiters[caller.ID] {
		select {
		case c.stored <- struct{}{}:
		default:
		}
	}
}

// Call is one request that wants an answer. Only the request's goroutine may use the Call, and that goroutine must close it.
type Call struct {
	of      *Calls
	caller  flow.Caller
	begun   time.Time
	waits   bool          // the call is counted in Calls.waiting
	handed  chan Answer   // receives the answer from Hand; capacity 1
	stored  chan struct{} // signalled when this process has written the answer to the Store; capacity 1
	tasks   atomic.Int32  // number of local tasks working on the event
	charged atomic.Int64  // bytes charged to the memory budget
	noted   bool          // the event's acceptance is recorded in the Store
}

// Expect registers an HTTP request that is about to publish an event and wants the flow's answer.
func (s *Calls) Expect(caller flow.Caller) *Call {
	c := s.Resume(caller)
	c.noted = false
	if c.waits {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.posts[caller.ID] = c // may replace an earlier request with the same token, which then gets the answer from the Store
	}
	return c
}

// Resume registers an HTTP request that asks for the answer to an event that was published earlier.
func (s *Calls) Resume(caller flow.Caller) *Call {
	c := &Call{of: s, caller: caller, begun: time.Now(), handed: make(chan Answer, 1), stored: make(chan struct{}, 1), noted: true}
	most := int(s.budget.Total() / bytesPerCall)
	s.mu.Lock()
	defer s.mu.Unlock()
	// Limit the number of waiting requests, and keep one namespace from crowding out the others. A namespace may add a request only while
	// it uses fewer slots than remain free, so it gets at most half of them.
	if c.waits = s.byNamespace[caller.Namespace] < most-s.waiting; c.waits {
		s.waiting++
		s.waiters[caller.ID] = append(s.waiters[caller.ID], c)
		s.byNamespace[caller.Namespace]++
	} else {
		s.turnedAway++
	}
	return c
}

// Counts returns the number of waiting requests, and the total number turned away because too many were waiting.
func (s *Calls) Counts() (waiting int, turnedAway uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waiting, s.turnedAway
}

// End stops all current and future requests from waiting. It is called at shutdown.
func (s *Calls) End() { s.end.Do(func() { close(s.ended) }) }

// Working records that this process is handling the caller's event. Until done is called, the request does not poll the Store.
func (s *Calls) Working(caller flow.Caller) (done func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.posts[caller.ID]
	if c == nil {
		return func() {}
	}
	c.tasks.Add(1)
	return func() { c.tasks.Add(-1) }
}

// Hand gives an answer to the request that has posted the event. It returns false if that request does not wait
// in this process, or if there is no memory for the answer.
func (s *Calls) Hand(caller flow.Caller, a Answer) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.posts[caller.ID]
	if c == nil || !s.budget.TryAcquire(a.bytes()) {
		return false
	}
	delete(s.posts, caller.ID)
	c.charged.Add(a.bytes())
	c.handed <- a
	return true
}

func (a Answer) bytes() int64 {
	if a.Event == nil {
		return 0
	}
	return int64(len(a.Event.Data))
}

// Waits reports whether the request may wait for its answer. It may not if too many were already waiting, or during shutdown.
func (c *Call) Waits() bool {
	select {
	case <-c.of.ended:
		return false
	default:
		return c.waits
	}
}

// Await waits for the flow's answer until the deadline, and returns false if none arrives. It gives up at once if c.Waits is false.
func (c *Call) Await(ctx context.Context, deadline time.Time) (Answer, bool) {
	timer := time.NewTimer(maxPollInterval)
	defer timer.Stop()
	for c.Waits() && time.Now().Before(deadline) {
		timer.Reset(min(max(time.Since(c.begun)/pollDivisor, minPollInterval), maxPollInterval, time.Until(deadline)))
		select {
		case a := <-c.handed:
			return a, true
		case <-ctx.Done():
			return Answer{}, false
		case <-c.of.ended:
		case <-c.stored:
			if len(c.handed) > 0 {
				continue
			}
			if a, err := c.look(ctx); err == nil {
				return a, true
			}
		case <-timer.C:
			if a, found := c.pollIfElsewhere(ctx); found {
				return a, true
			}
		}
	}
	return Answer{}, false
}

// pollIfElsewhere checks whether another process has stored the answer. It skips the check if this process is handling the event itself, or
// if the Store is busy with too many reads. Errors are ignored, because the next poll follows soon.
func (c *Call) pollIfElsewhere(ctx context.Context) (Answer, bool) {
	if c.tasks.Load() > 0 || len(c.handed) > 0 || len(c.of.reading) == maxConcurrentReads {
		return Answer{}, false
	}
	a, err := c.look(ctx)
	return a, err == nil
}

// ErrPending says that the event was accepted, and that its flow has not answered yet.
var ErrPending = errors.New("no answer yet")

// IsNoAnswer reports whether an error from Look means that there is no answer, as opposed to a Store failure.
func IsNoAnswer(err error) bool { return errors.Is(err, ErrPending) || errors.Is(err, ErrUnknown) }

// Look returns the answer without waiting for it. If there is none, it returns ErrPending, ErrUnknown or the Store's error.
func (c *Call) Look(ctx context.Context) (Answer, error) {
	a, err := c.look(ctx)
	if !errors.Is(err, ErrUnknown) {
		return a, err
	}
	switch err := c.of.withStore(ctx, func(ctx context.Context) error { return c.of.store.Accepted(ctx, c.caller) }); {
	case errors.Is(err, ErrUnknown):
		return c.look(ctx) // read again: an answer may just have been stored, which deletes the record of acceptance
	case err != nil:
		return Answer{}, err
	}
	return Answer{}, ErrPending
}

func (c *Call) look(ctx context.Context) (a Answer, err error) {
	err = c.of.withStore(ctx, func(ctx context.Context) error {
		if a, err = c.of.store.Answer(ctx, c.caller); err != nil || a.bytes() == 0 {
			return err
		}
		if err := c.of.budget.Acquire(ctx, c.caller.Namespace, a.bytes()); err != nil {
			return err
		}
		c.charged.Add(a.bytes())
		return nil
	})
	return a, err
}

// withStore runs a Store operation with a timeout. It waits if maxConcurrentReads operations are already running.
func (s *Calls) withStore(ctx context.Context, read func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	select {
	case s.reading <- struct{}{}:
		defer func() { <-s.reading }()
		return read(ctx)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Accepted records in the Store that the event was accepted, so that Look can distinguish ErrPending from ErrUnknown. Errors are
// ignored, because the event is stored and will be answered regardless.
func (c *Call) Accepted(ctx context.Context) {
	if c.noted {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()
	c.noted = c.of.store.Accept(ctx, c.caller) == nil
}

// Leave stops waiting for the answer, which then goes to the Store instead. If the answer has just arrived, Leave returns it, because it
// may not be stored anywhere.
func (c *Call) Leave() (Answer, bool) {
	s := c.of
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.posts[c.caller.ID] == c {
		delete(s.posts, c.caller.ID)
	}
	if c.waits {
		c.waits = false
		s.waiting--
		id := c.caller.ID
		if s.waiters[id] = slices.DeleteFunc(s.waiters[id], func(other *Call) bool { return other == c }); len(s.waiters[id]) == 0 {
			delete(s.waiters, id)
		}
		if s.byNamespace[c.caller.Namespace]--; s.byNamespace[c.caller.Namespace] == 0 {
			delete(s.byNamespace, c.caller.Namespace)
		}
	}
	select {
	case a := <-c.handed:
		return a, true
	default:
		return Answer{}, false
	}
}

// Close ends the Call and releases its memory. Call it after sending the response to the client.
func (c *Call) Close() {
	c.Leave()
	c.of.budget.Release(c.charged.Swap(0))
}
