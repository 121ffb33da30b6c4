package transport

import "sync"

// Batcher combines the requests of many callers into batches. Requests that arrive while a batch is in flight go into the next
// one. It never delays a request to fill a batch.
type Batcher[T any] struct {
	Lanes      int       // maximum number of concurrent batches
	Most       int       // maximum number of requests per batch
	Run        func([]T) // handles one batch, and must answer every request in it
	Goroutines *Goroutines

	mu      sync.Mutex
	waiting []T
	running int
}

func (b *Batcher[T]) Add(requests ...T) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting = append(b.waiting, requests...)
	if b.running < b.Lanes && len(b.waiting) > 0 {
		b.running++
		b.Goroutines.Go(b.loop)
	}
}

func (b *Batcher[T]) loop() {
	for {
		batch := b.take()
		if batch == nil {
			return
		}
		b.Run(batch)
	}
}

func (b *Batcher[T]) take() []T {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := min(len(b.waiting), b.Most)
	if n == 0 {
		b.waiting = nil
		b.running--
		return nil
	}
	batch := b.waiting[:n:n]
	b.waiting = b.waiting[n:]
	return batch
}
