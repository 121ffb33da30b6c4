package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/cluster"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

// size is a payload size, with how often it is measured.
type size struct {
	bytes        int64
	part         int // this size is measured in only 1/part of the rounds
	warm, events int // warm-up and measured events per round and setup
}

var sizes = []size{
	{1 * kib, 1, 10, 40},
	{32 * kib, 1, 5, 20},
	{1 * mib, 1, 2, 5},
	{16 * mib, 3, 1, 3},
	{128 * mib, 6, 0, 1},
	{512 * mib, 8, 0, 1},
}

func (s size) String() string {
	if s.bytes < mib {
		return fmt.Sprintf("%d KiB", s.bytes/kib)
	}
	return fmt.Sprintf("%d MiB", s.bytes/mib)
}

// mostInMemory is the largest payload sent to InMemoryChannel, which copies payloads and could exhaust the machine's memory.
const mostInMemory = 128 * mib

// rounds returns how many of the total rounds use this size.
func (s size) rounds(of int) int { return (of + s.part - 1) / s.part }

// patience returns the timeout for one event of this size.
func (s size) patience() time.Duration {
	return 10*time.Second + min(time.Duration(s.bytes/mib)*time.Second, 3*time.Minute)
}

// key identifies a series of results by setup and payload size.
type key struct {
	way   way
	bytes int64
}

// results holds the median of each round, in ms.
type results struct {
	options
	sizes    []size
	hop      map[key][]float64
	whole    map[key][]float64
	first    map[key][]float64
	accepted map[key][]float64
	refused  map[way]refusal // the smallest size that each setup could not deliver
	failed   map[key]failure // failed events at sizes that otherwise worked
	made     map[int64]int   // number of completed rounds, by size
}

type failure struct {
	events int
	why    string // error of the last failed event
}

type refusal struct {
	size size
	why  string
}

func measure(ctx context.Context, o *options, progress io.Writer) (_ *results, err error) {
	if err := check(ctx, o.mesh); err != nil {
		return nil, err
	}
	if err := cluster.Load(ctx, o.load, image); err != nil {
		return nil, err
	}
	n := cluster.Namespace(o.namespace)
	defer func() {
		if o.keep {
			return
		}
		if gone := n.Delete(context.WithoutCancel(ctx), false); err == nil {
			err = gone
		}
	}()
	if !o.keep {
		if err := n.Delete(ctx, true); err != nil { // an earlier run may have left the namespace behind
			return nil, err
		}
	}
	fmt.Fprintln(progress, "make the steps, and Sequences over them")
	ready := []string{"deployment --all --for=condition=Available", "sequence --all --for=condition=Ready"}
	if o.mesh { // wait for the Service sidestep-sidecars, without which calls would bypass Sidestep's sidecar
		ready = append(ready, "service/sidestep-sidecars --for=create")
	} else {
		ready = append(ready, "ksvc --all --for=condition=Ready")
	}
	if err := n.Apply(ctx, o.objects(), ready...); err != nil {
		return nil, err
	}
	b := &bench{namespace: n, to: map[way]string{}}
	r := &results{
		options: *o, hop: map[key][]float64{}, whole: map[key][]float64{}, first: map[key][]float64{}, accepted: map[key][]float64{},
		refused: map[way]refusal{}, failed: map[key]failure{}, made: map[int64]int{},
	}
	for _, w := range r.ways() {
		if b.to[w], err = w.entrance(ctx, n); err != nil {
			return nil, err
		}
		if err := b.wake(ctx, w); err != nil {
			return nil, fmt.Errorf("%s: %w", w, err)
		}
	}
	for _, s := range sizes {
		if s.bytes > int64(o.largest)*mib {
			break
		}
		r.sizes = append(r.sizes, s)
		if err := r.measure(ctx, b, s, progress); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// measure measures all setups with payloads of one size. It skips setups that cannot deliver that size.
func (r *results) measure(ctx context.Context, b *bench, s size, progress io.Writer) error {
	began := time.Now()
	for round := range s.rounds(r.rounds) {
		if round > 0 && time.Since(began) > r.most {
			break
		}
		r.made[s.bytes]++
		all := r.ways()
		rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		for _, w := range all {
			if _, out := r.refused[w]; out {
				continue
			}
			if w.by == inMemory && s.bytes > mostInMemory {
				r.refused[w] = refusal{s, "not tried, since InMemoryChannel's dispatcher takes 5 GiB of memory with 128 MiB"}
				continue
			}
			out, err := b.round(ctx, w, s, s.warm, s.events)
			if err != nil {
				return err
			}
			var hops, whole, first, accepted []float64
			for _, one := range out.Samples {
				hops, whole = append(hops, one.Hops...), append(whole, one.Way)
				first, accepted = append(first, one.First), append(accepted, one.Accepted)
			}
			k := key{w, s.bytes}
			if f := r.failed[k]; out.Failed > 0 {
				r.failed[k] = failure{f.events + out.Failed, out.Error}
			}
			if round == 0 && len(out.Samples) == 0 {
				r.refused[w] = refusal{s, out.Error}
				fmt.Fprintf(progress, "%s: %s: %s\n", s, w, out.Error)
				continue
			}
			r.hop[k], r.whole[k] = append(r.hop[k], median(hops)), append(r.whole[k], median(whole))
			r.first[k], r.accepted[k] = append(r.first[k], median(first)), append(r.accepted[k], median(accepted))
		}
		fmt.Fprintf(progress, "%s: round %d of %d, after %.0f s:", s, round+1, s.rounds(r.rounds), time.Since(began).Seconds())
		for _, w := range r.ways() {
			if v := r.whole[key{w, s.bytes}]; len(v) > round {
				fmt.Fprintf(progress, " %s", milliseconds(v[round]))
			}
		}
		fmt.Fprintln(progress, " ms")
	}
	return nil
}

func median(all []float64) float64 {
	slices.Sort(all)
	return stats.Quantile(all, 0.5)
}

// bench sends events through the client.
type bench struct {
	namespace cluster.Namespace
	to        map[way]string
}

// entrance returns the URL to which the client posts this setup's events.
func (w way) entrance(ctx context.Context, n cluster.Namespace) (string, error) {
	if w.by == calls {
		return w.address(string(n), 1), nil
	}
	return n.Address(ctx, "sequence", w.sequence())
}

// wake sends events until one reaches the last step, because a new channel takes a moment to become usable.
func (b *bench) wake(ctx context.Context, w way) error {
	for end := time.Now().Add(time.Minute); ; time.Sleep(time.Second) {
		out, err := b.round(ctx, w, sizes[0], 0, 1)
		if err == nil && out.Failed > 0 && time.Now().After(end) {
			err = errors.New(out.Error)
		}
		if err != nil || out.Failed == 0 {
			return err
		}
	}
}

func (b *bench) round(ctx context.Context, w way, s size, warm, events int) (out outcome, err error) {
	query := url.Values{
		"to": {b.to[w]}, "calls": {strconv.FormatBool(w.by == calls)}, "bytes": {strconv.FormatInt(s.bytes, 10)},
		"warm": {strconv.Itoa(warm)}, "events": {strconv.Itoa(events)}, "patience": {s.patience().String()},
	}
	err = b.namespace.Ask(ctx, "client", "round?"+query.Encode(), &out)
	return out, err
}
