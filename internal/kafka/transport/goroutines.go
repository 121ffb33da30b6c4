package transport

import "sync"

// Goroutines starts goroutines that all end with the same context, and waits for them.
type Goroutines struct {
	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

// Go runs a function in a goroutine that Close waits for. After Close, Go still starts the function, so that code waiting for its result
// does not hang.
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
