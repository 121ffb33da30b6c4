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
	// bytesPerCall relates the number of waiting requests to the budget for events: 4,096 by default. They are
	// counted apart from it, so that they never keep their own events from being read.
	bytesPerCall = 64 << 10

	// A request looks into the Store after a tenth of the time that it has waited, so that an answer from another
	// process comes a tenth later at most.
	lookShare = 10
	lookLeast = time.Millisecond
	lookMost  = time.Second
	// looksAtOnce limits the load that all requests together put on the Store.
	looksAtOnce = 16
	// storeTimeout limits one call of the Store.
	storeTimeout = 5 * time.Second
)

// Calls are the requests of this process that wait for answers. Its methods may be called from any goroutine.
type Calls struct {
	store   Store
	budget  *budget.Budget
	looking chan struct{} // one element for each look into the Store
	ended   chan struct{}
	end     sync.Once

	mu          sync.Mutex
	posts       map[string]*Call   // by the caller's ID
	waiters     map[string][]*Call // the same, with the requests that have not posted the event
	waiting     int
	byNamespace map[string]int
	turnedAway  uint64
}

// New returns Calls that find answers in store. Answers in memory are charged to b.
func New(store Store, b *budget.Budget) *Calls {
	s := &Calls{
		store: store, budget: b, looking: make(chan struct{}, looksAtOnce), ended: make(chan struct{}),
		posts: make(map[string]*Call), waiters: make(map[string][]*Call), byNamespace: make(map[string]int),
	}
	if notes, ok := store.(*Notes); ok {
		notes.calls = s
	}
	return s
}

// wake has the requests of a caller look into the Store, where this process has just put the answer.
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

// Call is one request that wants an answer. Its methods belong to the request's goroutine; it must be closed.
type Call struct {
	of      *Calls
	caller  flow.Caller
	begun   time.Time
	waits   bool          // it is counted in Calls.waiting
	handed  chan Answer   // has room for one
	stored  chan struct{} // has room for one: see wake
	tasks   atomic.Int32  // of this process that have the event
	charged atomic.Int64  // bytes of the budget
	noted   bool          // the Store knows that the event was accepted
}

// Expect begins the Call of a request that is about to publish an event.
func (s *Calls) Expect(caller flow.Caller) *Call {
	c := s.Resume(caller)
	c.noted = false
	if c.waits {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.posts[caller.ID] = c // an earlier request with the same token finds the answer in the Store
	}
	return c
}

// Resume begins the Call of a request that asks for the answer to an earlier event.
func (s *Calls) Resume(caller flow.Caller) *Call {
	c := &Call{of: s, caller: caller, begun: time.Now(), handed: make(chan Answer, 1), stored: make(chan struct{}, 1), noted: true}
	most := int(s.budget.Total() / bytesPerCall)
	s.mu.Lock()
	defer s.mu.Unlock()
	// A namespace may have as many as remain free, so that there is always room for another namespace.
	if c.waits = s.byNamespace[caller.Namespace] < most-s.waiting; c.waits {
		s.waiting++
		s.waiters[caller.ID] = append(s.waiters[caller.ID], c)
		s.byNamespace[caller.Namespace]++
	} else {
		s.turnedAway++
	}
	return c
}

// Counts returns how many requests wait now, and how many could not wait since the start, as there were too many.
func (s *Calls) Counts() (waiting int, turnedAway uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waiting, s.turnedAway
}

// End ends the waiting of all requests, and of later ones: the process is being stopped.
func (s *Calls) End() { s.end.Do(func() { close(s.ended) }) }

// Working notes that a task of this process has the caller's event, until the task calls done.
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

// Waits reports whether the request may wait: there are not too many, and the process is not being stopped.
func (c *Call) Waits() bool {
	select {
	case <-c.of.ended:
		return false
	default:
		return c.waits
	}
}

// Await returns the answer. It returns false if there is none by the deadline, or if the request may not wait.
func (c *Call) Await(ctx context.Context, deadline time.Time) (Answer, bool) {
	timer := time.NewTimer(lookMost)
	defer timer.Stop()
	for c.Waits() && time.Now().Before(deadline) {
		timer.Reset(min(max(time.Since(c.begun)/lookShare, lookLeast), lookMost, time.Until(deadline)))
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
			if a, found := c.lookIfElsewhere(ctx); found {
				return a, true
			}
		}
	}
	return Answer{}, false
}

// lookIfElsewhere looks into the Store, unless the event is in this process or enough others look. Errors
// are ignored: the next look follows soon.
func (c *Call) lookIfElsewhere(ctx context.Context) (Answer, bool) {
	if c.tasks.Load() > 0 || len(c.handed) > 0 || len(c.of.looking) == looksAtOnce {
		return Answer{}, false
	}
	a, err := c.look(ctx)
	return a, err == nil
}

// ErrPending says that the event was accepted, and that its flow has not answered yet.
var ErrPending = errors.New("no answer yet")

// IsNoAnswer reports whether an error of Look says that there is no answer, and not that the Store has failed.
func IsNoAnswer(err error) bool { return errors.Is(err, ErrPending) || errors.Is(err, ErrUnknown) }

// Look returns the answer if there is one now. Else the error is ErrPending, ErrUnknown, or the
// Store's error.
func (c *Call) Look(ctx context.Context) (Answer, error) {
	a, err := c.look(ctx)
	if !errors.Is(err, ErrUnknown) {
		return a, err
	}
	switch err := c.of.withStore(ctx, func(ctx context.Context) error { return c.of.store.Accepted(ctx, c.caller) }); {
	case errors.Is(err, ErrUnknown):
		return c.look(ctx) // an answer may have replaced the note meanwhile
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

// withStore calls read once few enough others read the Store.
func (s *Calls) withStore(ctx context.Context, read func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	select {
	case s.looking <- struct{}{}:
		defer func() { <-s.looking }()
		return read(ctx)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Accepted notes in the Store that the event was accepted, so that Look can tell ErrPending from ErrUnknown. A
// failure is ignored: the event is stored, and its answer comes all the same.
func (c *Call) Accepted(ctx context.Context) {
	if c.noted {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()
	c.noted = c.of.store.Accept(ctx, c.caller) == nil
}

// Leave ends the waiting: from now on the answer goes to the Store. An answer that was handed over in the last
// moment is returned, as it may be nowhere else.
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

// Close ends the Call, after its answer was written.
func (c *Call) Close() {
	c.Leave()
	c.of.budget.Release(c.charged.Swap(0))
}
