package generate

import (
	"context"
	"sync"
	"time"
)

// Schedule describes an open-loop load: events are posted at fixed times, regardless of responses.
type Schedule struct {
	Events int
	// PerSecond is the event rate. With 0, all events are due at once.
	PerSecond float64
	// Clients limits the concurrent requests. Time spent waiting for a free client counts as latency.
	Clients int
}

// Timings are the times of a Schedule's events, in microseconds.
type Timings struct {
	// Accepted holds the response times. Way holds the times from when an event was due until it reached the last step.
	Accepted, Way []float64
	// Pause is the longest time without an arrival.
	Pause float64
}

// Open posts events on a schedule, and waits until all have arrived.
func (g *Generator) Open(ctx context.Context, s Schedule) (Timings, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel(nil)
	t := Timings{Accepted: make([]float64, s.Events), Way: make([]float64, s.Events)}
	first, began, dueNow := g.next.Add(uint32(s.Events))-uint32(s.Events), time.Now(), make(chan int, s.Events)
	due := func(i int) time.Time {
		if s.PerSecond == 0 {
			return began
		}
		return began.Add(time.Duration(float64(i) / s.PerSecond * float64(time.Second)))
	}
	running.Go(func() {
		defer close(dueNow)
		for i := 0; i < s.Events && ctx.Err() == nil; i++ {
			time.Sleep(time.Until(due(i)))
			dueNow <- i
		}
	})
	for range s.Clients {
		running.Go(func() {
			p := g.poster()
			defer p.close()
			for i := range dueNow {
				sent := time.Now()
				if err := p.post(first + uint32(i)); err != nil {
					cancel(err)
					return
				}
				t.Accepted[i] = micros(time.Since(sent))
			}
		})
	}
	last := began
	for range s.Events {
		id, err := g.arrival(ctx)
		if err != nil {
			return Timings{}, err
		}
		i, now := int(id-first), time.Now()
		t.Way[i], t.Pause, last = micros(now.Sub(due(i))), max(t.Pause, micros(now.Sub(last))), now
	}
	running.Wait() // wait for the last responses
	return t, context.Cause(ctx)
}

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
