package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

// compareBuilds returns a table of this build's processor time for a run, as a share of each other build's.
func compareBuilds(ctx context.Context, o options, others []*contender) (string, error) {
	text := "| this build beside | processor time of a run |\n|---|--:|\n"
	for _, other := range others {
		var ratios []float64
		for range 1 + o.rounds {
			ratio, err := timeShare(ctx, other.beside, other, o.turn)
			if err != nil {
				return "", err
			}
			ratios = append(ratios, ratio)
		}
		text += fmt.Sprintf("| %s | × %s |\n", other.name, stats.Summarize(ratios[1:]).Format(3))
	}
	return text, nil
}

// timeShare gives two builds the same number of runs at the same time, and divides the processor time of the first by that of the
// second. In turns, the changing speed of a shared machine would hide a difference of a few percent.
func timeShare(ctx context.Context, a, b *contender, length time.Duration) (_ float64, err error) {
	used := func(c *contender) time.Duration {
		all, failed := c.on.CPU()
		err = errors.Join(err, failed)
		return all
	}
	began, beforeA, beforeB := time.Now(), used(a), used(b)
	failed := together(ctx, func() bool { return time.Since(began) < length }, func(ctx context.Context) error {
		return errors.Join(a.runOnce(ctx), b.runOnce(ctx))
	})
	share := float64(used(a)-beforeA) / float64(used(b)-beforeB)
	return share, errors.Join(err, failed)
}
