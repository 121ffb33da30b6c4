package main

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/machine"
)

// results holds the measurements of all rounds.
type results struct {
	rounds  int
	wanted  []contender
	values  map[key][]float64 // one value per round; NaN if the measurement failed
	foreign []float64         // per round, the fraction of CPU time that other programs used

	failures []error
}

type key struct {
	contender string
	measure   measure
}

func newResults(wanted []contender, rounds int) results {
	return results{rounds: rounds, wanted: wanted, values: make(map[key][]float64)}
}

// has reports whether a contender was selected for this run.
func (r *results) has(name string) bool {
	return slices.ContainsFunc(r.wanted, func(c contender) bool { return c.name == name })
}

// add records a contender's sample for a round.
func (r *results) add(round int, name string, s sample) {
	for m, v := range s {
		k := key{name, m}
		for len(r.values[k]) < r.rounds {
			r.values[k] = append(r.values[k], math.NaN())
		}
		r.values[k][round] = v
	}
}

// rounds measures every contender once per round, in an order shuffled by seed. A failure does not stop the benchmark: the
// contender gets no values for that round, and neither do any that were measured together with it.
func (b *bench) rounds(ctx context.Context, wanted []contender, rounds int, seed uint64) (results, error) {
	r := newResults(wanted, rounds)
	order := groups(wanted, b.takeTurns)
	began, done := time.Now(), 0
	for round := range rounds {
		if !b.inOrder {
			rand.New(rand.NewPCG(seed, uint64(round))).Shuffle(len(order), func(i, j int) {
				order[i], order[j] = order[j], order[i]
			})
		}
		load := machine.WatchForeign()
		for _, group := range order {
			samples, err := b.sample(ctx, group)
			if ctx.Err() != nil {
				return r, fmt.Errorf("measure %s: %w", group[0].name, context.Cause(ctx))
			}
			done++
			if err != nil {
				err = fmt.Errorf("%s in round %d: %w", strings.Join(names(group), ", "), round+1, err)
				r.failures = append(r.failures, err)
				b.say("%v", err)
				continue
			}
			left := time.Since(began) / time.Duration(done) * time.Duration(rounds*len(order)-done)
			for i, c := range group {
				r.add(round, c.name, samples[i])
				b.say("round %d/%d  %-18s %-48s %s left", round+1, rounds, c.name, samples[i], left.Round(time.Second))
			}
		}
		r.foreign = append(r.foreign, load.Part())
	}
	return r, nil
}

// String summarizes the sample for the progress output.
func (s sample) String() string {
	if v, ok := s[restCPU]; ok {
		return fmt.Sprintf("%.1f ms of CPU a second", v)
	}
	rate := fmt.Sprintf("%.0f/s", s[perSecond])
	if v, ok := s[hopP50]; ok {
		return fmt.Sprintf("hop %.0f µs, %s", v, rate)
	}
	if v, ok := s[answerP50]; ok {
		return fmt.Sprintf("%s, answer %.0f µs", rate, v)
	}
	return rate
}
