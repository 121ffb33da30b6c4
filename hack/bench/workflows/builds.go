package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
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

// compareHistory is compareBuilds for two processes of one build, of which only the first keeps history.
func compareHistory(ctx context.Context, o options, dir, step string) (string, error) {
	var all []*contender
	for _, keep := range []string{"168h", "0s"} {
		text := strings.NewReplacer(
			"version: 1.0.0", "version: 1.0.0, metadata: {sidestep.dev/channel: {history: {keep: "+keep+"}}}",
			"spec: {", "spec: {channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {history: {keep: "+keep+"}}}, ",
		).Replace(flows(step, false))
		d, err := startDispatcher(ctx, o.dispatcher, filepath.Join(dir, "keep-"+keep), text)
		if err != nil {
			return "", err
		}
		defer d.Stop()
		all = append(all, &contender{name: "workflow, keep: " + keep, url: d.base + "five", on: d},
			&contender{name: "Sequence, keep: " + keep, url: d.base + "five-kn-sequence-0", on: d, event: true})
	}
	all[2].beside, all[3].beside = all[0], all[1]
	return compareBuilds(ctx, o, all[2:])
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
