package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// compareBuilds returns a table of this build's CPU time per run, relative to each other build.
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

// compareHistory compares the throughput and CPU time of two dispatchers, one with history enabled and one without.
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
	rates, err := compareRates(ctx, o, all)
	if err != nil {
		return "", err
	}
	times, err := compareBuilds(ctx, o, all[2:])
	return rates + "\n" + times, err
}

// compareRates measures throughput with and without history, one contender at a time. After each contender, it waits until the
// history database has stored all runs, so that those writes do not slow the next contender. The table shows that wait, since a
// rate is valid only if the database keeps up.
func compareRates(ctx context.Context, o options, all []*contender) (string, error) {
	var behind time.Duration
	for round := range 1 + o.rounds {
		for _, i := range [2][4]int{{0, 2, 1, 3}, {2, 0, 3, 1}}[round%2] {
			c, began, before := all[i], time.Now(), all[i].runs.Load()
			if err := together(ctx, func() bool { return time.Since(began) < o.turn }, c.runOnce); err != nil {
				return "", err
			}
			ended := time.Now()
			if err := all[0].on.awaitHistory(ctx, all[0].runs.Load()+all[1].runs.Load()); err != nil {
				return "", err
			}
			if round > 0 {
				c.rates, behind = append(c.rates, float64(c.runs.Load()-before)/ended.Sub(began).Seconds()), max(behind, time.Since(ended))
			}
		}
	}
	text := "| runs a second | without history | with history | share |\n|---|--:|--:|--:|\n"
	for _, c := range all[2:] {
		kind, _, _ := strings.Cut(c.name, ",")
		text += fmt.Sprintf("| %s | %s | %s | × %s |\n", kind, stats.Summarize(c.rates).Format(0), stats.Summarize(c.beside.rates).Format(0),
			stats.Summarize(stats.Ratios(c.beside.rates, c.rates)).Format(2))
	}
	return text + fmt.Sprintf("\nHistory had every run at most %.2f s after the end of a turn.\n", behind.Seconds()), nil
}

// awaitHistory waits until history holds the given number of completed runs.
func (d *dispatcher) awaitHistory(ctx context.Context, runs int64) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	api, completed := adminapi.Client{URL: d.admin}, adminapi.RunFilter{Statuses: []history.Status{history.Completed}}
	for ; runs > 0; time.Sleep(20 * time.Millisecond) {
		counts, err := api.Counts(ctx, adminapi.Choice{}, completed, history.Grouping{})
		if err != nil {
			return fmt.Errorf("wait for %d runs in history: %w", runs, err)
		}
		if len(counts) == 1 && counts[0].Runs == runs {
			break
		}
	}
	return nil
}

// timeShare runs the same load on two builds concurrently, and returns a's CPU time divided by b's. If they ran one after the
// other, the varying speed of a shared machine would hide a difference of a few percent.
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
