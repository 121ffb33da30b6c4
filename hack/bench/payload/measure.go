package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/machine"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

const (
	atOnce      = 4         // concurrent payloads while memory is measured
	memoryOnly  = 3         // number of rounds that measure memory
	perSize     = 128 * mib // approximate total bytes to send for each payload size
	mostPerSize = 20
	leastMade   = 5 // minimum samples when a step produces the payload, as the first hits cold caches
	warmUp      = 20
	leastPairs  = 4                      // minimum samples per size for payloads passed by reference; each has a baseline event
	rest        = 100 * time.Millisecond // pause before sending an event, and again in its first step
	patience    = 2 * time.Minute        // timeout for one payload
)

// bench holds the settings and state of one benchmark run.
type bench struct {
	dir      string
	sizes    []int64
	steps    *steps
	progress io.Writer
	ids      int
	client   http.Client
}

// results holds the measurements of all rounds.
type results struct {
	rounds  int
	wanted  []contender
	sizes   []int64
	times   map[key][]float64 // per round, in µs: transfer time (step-to-step time for payloads passed by reference)
	beside  map[key][]float64 // baseline: like times, but for the smallest payload, sent just before each sample
	memory  map[key][]float64 // peak MiB of a process that transferred four payloads at once
	foreign []float64
}

type key struct {
	contender string
	size      int64
}

// rounds measures every contender with every size once in each round.
func (b *bench) rounds(ctx context.Context, wanted []contender, rounds int, seed uint64) (*results, error) {
	r := &results{rounds: rounds, wanted: wanted, sizes: b.sizes, times: map[key][]float64{}, beside: map[key][]float64{}, memory: map[key][]float64{}}
	began := time.Now()
	for round := range rounds {
		order := slices.Clone(wanted)
		rand.New(rand.NewPCG(seed, uint64(round))).Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		load := machine.WatchForeign()
		for _, c := range order {
			if err := b.times(ctx, c, r); err != nil {
				return nil, fmt.Errorf("%s in round %d: %w", c.name, round+1, err)
			}
			if round < memoryOnly && !c.direct {
				if err := b.memory(ctx, c, r); err != nil {
					return nil, fmt.Errorf("memory of %s in round %d: %w", c.name, round+1, err)
				}
			}
			b.say("round %d/%d  %-14s  after %v", round+1, rounds, c.name, time.Since(began).Round(time.Second))
		}
		r.foreign = append(r.foreign, load.Part())
	}
	return r, nil
}

// times measures all sizes, one payload at a time.
func (b *bench) times(ctx context.Context, c contender, r *results) error {
	p, err := b.start(ctx, c)
	if err != nil {
		return err
	}
	defer p.stop()
	for range warmUp {
		if _, err := b.send(ctx, p, c, kib); err != nil {
			return p.explain(err)
		}
	}
	if c.reference {
		if err := b.hopTimes(ctx, p, c, r); err != nil {
			return p.explain(err)
		}
		return nil
	}
	for _, size := range b.sizes {
		var took []float64
		least := int64(1)
		if c.made {
			least = leastMade
		}
		for range min(max(least, perSize/size), mostPerSize) {
			micros, err := b.send(ctx, p, c, size)
			if err != nil {
				return p.explain(err)
			}
			took = append(took, micros...)
		}
		k := key{c.name, size}
		r.times[k] = append(r.times[k], median(took))
	}
	return nil
}

// hopTimes measures the step-to-step latency of payloads passed by reference. Before each payload it sends one of the smallest
// size, as a baseline. It pauses equally before every event, because latency depends on how busy the process has just been.
func (b *bench) hopTimes(ctx context.Context, p *running, c contender, r *results) error {
	least := b.sizes[0]
	var all []float64
	for _, size := range b.sizes[1:] {
		hops := map[int64][]float64{}
		for range max(leastPairs, min(perSize/size, mostPerSize)) {
			for _, n := range []int64{least, size} {
				time.Sleep(rest)
				micros, err := b.send(ctx, p, c, n)
				if err != nil {
					return err
				}
				hops[n] = append(hops[n], micros...)
			}
		}
		k := key{c.name, size}
		r.times[k] = append(r.times[k], median(hops[size]))
		r.beside[k] = append(r.beside[k], median(hops[least]))
		all = append(all, hops[least]...)
	}
	k := key{c.name, least}
	r.times[k] = append(r.times[k], median(all))
	return nil
}

func median(all []float64) float64 {
	slices.Sort(all)
	return stats.Quantile(all, 0.5)
}

// memory measures a contender's peak memory with several concurrent payloads, for the smallest and the largest size.
func (b *bench) memory(ctx context.Context, c contender, r *results) error {
	for _, size := range []int64{b.sizes[0], b.sizes[len(b.sizes)-1]} {
		p, err := b.start(ctx, c)
		if err != nil {
			return err
		}
		var wg sync.WaitGroup
		failed := make(chan error, atOnce)
		for range atOnce {
			wg.Go(func() {
				if _, err := b.send(ctx, p, c, size); err != nil {
					failed <- err
				}
			})
		}
		wg.Wait()
		peak, err := p.measured().PeakRSS()
		if len(failed) > 0 {
			err = p.explain(<-failed)
		}
		p.stop()
		if err != nil {
			return err
		}
		k := key{c.name, size}
		r.memory[k] = append(r.memory[k], float64(peak)/mib)
	}
	return nil
}

var idLock sync.Mutex

func (b *bench) id() string {
	idLock.Lock()
	defer idLock.Unlock()
	b.ids++
	return strconv.Itoa(b.ids)
}

// send posts one payload, waits for its arrival, and returns the transfer time in microseconds. For a payload passed by
// reference, it returns the time from each step to the next instead.
func (b *bench) send(ctx context.Context, p *running, c contender, size int64) ([]float64, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	id := b.id()
	arrivals := b.steps.expect(id)
	posted := size
	if c.made {
		posted = kib
	}
	to := b.steps.url + "/call"
	if !c.direct {
		to = p.URL
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, to, newPattern(posted))
	if err != nil {
		return nil, err
	}
	r.ContentLength = posted
	for name, value := range map[string]string{
		"Ce-Id": id, "Ce-Source": "/bench", "Ce-Type": "t", "Ce-Specversion": "1.0", "Content-Type": "application/octet-stream",
		"Ce-Size": strconv.FormatInt(size, 10),
	} {
		r.Header.Set(name, value)
	}
	start := time.Now()
	answer, err := b.client.Do(r)
	if err != nil {
		return nil, err
	}
	answer.Body.Close()
	if answer.StatusCode != http.StatusAccepted {
		return nil, fmt.Errorf("%d bytes were answered %s", size, answer.Status)
	}
	var a arrival
	select {
	case a = <-arrivals:
	case <-ctx.Done():
		return nil, fmt.Errorf("%d bytes were accepted, but did not arrive", size)
	}
	if a.err != nil {
		return nil, a.err
	}
	if !c.reference {
		if a.bytes != size {
			return nil, fmt.Errorf("%d bytes arrived of %d", a.bytes, size)
		}
		if c.made {
			start = b.steps.made(id)
		}
		return []float64{micros(a.at.Sub(start))}, nil
	}
	var hops []float64
	for _, h := range b.steps.take(id) {
		hops = append(hops, micros(h))
	}
	return hops, nil
}

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

// pattern is a reader of pseudo-random bytes, which repeat after 1 MiB.
type pattern struct{ left int64 }

var block = func() []byte {
	b := make([]byte, mib)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(b)
	return b
}()

func newPattern(size int64) *pattern { return &pattern{size} }

func (p *pattern) Read(to []byte) (int, error) {
	if p.left == 0 {
		return 0, io.EOF
	}
	at := p.left % mib
	n := copy(to[:min(int64(len(to)), p.left)], block[at:])
	p.left -= int64(n)
	return n, nil
}
