package generate

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Load describes the traffic to generate. It ends when the time limit (For) or the event limit (Most) is reached.
type Load struct {
	// Clients is how many events are in flight.
	Clients int
	For     time.Duration
	Most    int
}

// Result is the outcome of a load.
type Result struct {
	// Events counts the events that completed within Elapsed.
	Events  int
	Elapsed time.Duration
	// Total counts all events, including those still in flight when the load ended.
	Total int
	// Micros holds the response times in microseconds. Only Accept sets it.
	Micros []float64
}

// Part returns 1/n of the load, but never lowers Most below two events per client.
func (l Load) Part(n int) Load {
	l.For /= time.Duration(n)
	l.Most = max(2*l.Clients, l.Most/n)
	return l
}

// Add adds the result of another part of the same load to r.
func (r *Result) Add(more Result) {
	r.Events += more.Events
	r.Elapsed += more.Elapsed
	r.Total += more.Total
	r.Micros = append(r.Micros, more.Micros...)
}

// PerSecond is the rate of events.
func (r Result) PerSecond() float64 { return float64(r.Events) / r.Elapsed.Seconds() }

// Sequential posts one event at a time. The steps keep timestamps for only steps.Recorded events, so one Generator must not post
// more than that through this method.
func (g *Generator) Sequential(ctx context.Context, l Load) (Result, error) {
	p := g.poster()
	defer p.close()
	var r Result
	began := time.Now()
	for r.Events < l.Most && time.Since(began) < l.For {
		id := g.recorded
		g.recorded++
		if err := p.post(id); err != nil {
			return r, err
		}
		for {
			arrived, err := g.arrival(ctx)
			if err != nil {
				return r, err
			}
			if arrived == id {
				break
			}
		}
		r.Events++
	}
	r.Total, r.Elapsed = r.Events, time.Since(began)
	return r, nil
}

// Closed runs a closed loop that keeps l.Clients events in flight between their POST and the last step. It has spare workers, so
// a contender that responds only after the last step does not delay the next POST.
func (g *Generator) Closed(ctx context.Context, l Load) (Result, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	tokens := make(chan struct{}, l.Clients)
	for range l.Clients {
		tokens <- struct{}{}
	}
	var workers sync.WaitGroup
	defer workers.Wait()
	for range 2 * l.Clients {
		workers.Go(func() {
			p := g.poster()
			defer p.close()
			for range tokens {
				if err := p.post(g.next.Add(1) - 1); err != nil {
					cancel(err)
					return
				}
			}
		})
	}
	return g.count(ctx, l, tokens)
}

// count counts the events that reach the last step. For each, it sends a token that lets a worker post another event. When the
// load ends, count closes the token channel and waits for the events in flight.
func (g *Generator) count(ctx context.Context, l Load, tokens chan<- struct{}) (Result, error) {
	var r Result
	began := time.Now()
	given := l.Clients
	for given < l.Most && time.Since(began) < l.For {
		if _, err := g.arrival(ctx); err != nil {
			close(tokens)
			return r, err
		}
		r.Events++
		tokens <- struct{}{}
		given++
	}
	r.Elapsed = time.Since(began)
	close(tokens)
	for r.Total = r.Events; r.Total < given; r.Total++ {
		if _, err := g.arrival(ctx); err != nil {
			return r, err
		}
	}
	return r, nil
}

// Accept runs l.Clients clients. Each posts its next event as soon as it has the response to the previous one.
func (g *Generator) Accept(ctx context.Context, l Load) (Result, error) {
	var (
		clients sync.WaitGroup
		taken   atomic.Int64
		micros  = make([][]float64, l.Clients)
		failed  = make([]error, l.Clients)
		began   = time.Now()
	)
	for c := range l.Clients {
		clients.Go(func() {
			p := g.poster()
			defer p.close()
			for time.Since(began) < l.For && ctx.Err() == nil && failed[c] == nil {
				if taken.Add(1) > int64(l.Most) {
					return
				}
				sent := time.Now()
				failed[c] = p.post(g.next.Add(1) - 1)
				micros[c] = append(micros[c], float64(time.Since(sent))/1e3)
			}
		})
	}
	clients.Wait()
	r := Result{Elapsed: time.Since(began)}
	for c := range l.Clients {
		if failed[c] != nil {
			return r, failed[c]
		}
		r.Micros = append(r.Micros, micros[c]...)
	}
	r.Events, r.Total = len(r.Micros), len(r.Micros)
	return r, context.Cause(ctx)
}
