package transport

import "sync"

// Goroutines starts goroutines that all end with the same context, and waits for them.
type Goroutines struct {
	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

// Go runs the given function in a goroutine that Close waits for. After Close, the function still runs, so that it can tell a
// late caller that the backend is closed, but nothing waits for it.
func (c *Goroutines) Go(do func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		go do()
		return
	}
	c.wg.Go(do)
}

// Close waits until all goroutines have ended.
func (c *Goroutines) Close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.wg.Wait()
}
