package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/generate"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/steps"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/store"
)

// bench holds the settings and state of one benchmark run.
type bench struct {
	dir     string // temporary directory for all files
	against string // the other build of the dispatcher, "" for none
	kafka   string // the address of -kafka
	peer    string // the program of -peer
	// takeTurns starts the contenders of one class together, and alternates the load between them.
	takeTurns bool
	loads     loads
	progress  io.Writer
	// inOrder runs the contenders in the listed order, not shuffled, so that later ones can use the measured inMemoryRate.
	inOrder      bool
	inMemoryRate float64
}

func (b *bench) say(format string, args ...any) {
	fmt.Fprintf(b.progress, format+"\n", args...)
}

// errFaulty means that the steps received altered or duplicate events.
var errFaulty = errors.New("events were altered or repeated")

// sample measures a group of contenders, each in fresh processes. The load alternates between them.
func (b *bench) sample(ctx context.Context, group []contender) (out []sample, err error) {
	dir, err := os.MkdirTemp(b.dir, group[0].name+"-")
	if err != nil {
		return nil, fmt.Errorf("make a folder for %s: %w", group[0].name, err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if c := group[0]; c.measure != nil {
		s, err := c.measure(ctx, b, dir)
		return []sample{s}, err
	}
	pairs := make([]*pair, 0, len(group))
	defer func() {
		for _, p := range pairs {
			p.stop()
		}
	}()
	for _, c := range group {
		own := filepath.Join(dir, c.name)
		if err := os.Mkdir(own, 0o700); err != nil {
			return nil, fmt.Errorf("make a folder for %s: %w", c.name, err)
		}
		p, err := b.startPair(ctx, c, own)
		if err != nil {
			return nil, err
		}
		pairs = append(pairs, p)
	}
	return inTurns(ctx, pairs, b.loads)
}

// pair is a running contender with its own steps process and load generator.
type pair struct {
	*instance
	contender contender
	steps     *process.Child
	gen       *generate.Generator

	hops          int             // number of events whose step-to-step latency was measured
	load          generate.Result // summed over all turns
	before, after used            // resource counters at the start and end of the load
}

func (b *bench) startPair(ctx context.Context, c contender, dir string) (*pair, error) {
	s, err := startRole(ctx, roleSteps)
	if err != nil {
		return nil, err
	}
	i, err := c.start(ctx, b, s.URL, dir)
	if err != nil {
		s.Stop()
		return nil, err
	}
	gen := generate.New(i.url, s.Stdout)
	gen.Vary(i.variety)
	return &pair{instance: i, contender: c, steps: s, gen: gen}, nil
}

// stop stops the contender before the steps, so that it logs no delivery errors.
func (p *pair) stop() {
	p.instance.stop()
	p.steps.Stop()
}

// explain appends the contender's recent stderr output to err.
func (p *pair) explain(err error) error {
	if p.child != nil {
		return p.child.Explain(err)
	}
	return p.steps.Explain(err)
}

// sample collects the contender's metrics.
func (p *pair) sample(ctx context.Context) (sample, error) {
	s, err := p.cost()
	if err != nil || p.hops == 0 {
		return s, err
	}
	hops, err := steps.FetchHops(ctx, p.steps.URL, p.hops)
	if err != nil {
		return nil, err
	}
	slices.Sort(hops)
	s[hopP50], s[hopP99] = stats.Quantile(hops, 0.5), stats.Quantile(hops, 0.99)
	faults, err := steps.FetchFaults(ctx, p.steps.URL)
	if err != nil {
		return nil, err
	}
	if faults != (steps.Faults{}) {
		return nil, p.explain(fmt.Errorf("%w: %+v", errFaulty, faults))
	}
	if p.check != nil {
		if err := p.check(ctx); err != nil {
			return nil, p.explain(err)
		}
	}
	return s, nil
}

// cost returns the throughput of the load and the resources used per event.
func (p *pair) cost() (sample, error) {
	each := func(v float64) float64 { return v / float64(p.load.Total) }
	s := sample{
		perSecond: p.load.PerSecond(),
		cpuAll:    each(micros(p.after.own + p.after.steps - p.before.own - p.before.steps)),
	}
	if p.child != nil {
		s[cpu] = each(micros(p.after.own - p.before.own))
		rss, err := p.child.PeakRSS()
		if err != nil {
			return nil, err
		}
		s[peakRSS] = float64(rss) / (1 << 20)
	}
	for _, c := range p.beside {
		rss, err := c.PeakRSS()
		if err != nil {
			return nil, err
		}
		s[peakRSS] += float64(rss) / (1 << 20)
	}
	if p.admin != "" {
		s[allocs] = each(p.after.mallocs - p.before.mallocs)
	}
	if p.trace != "" {
		s[syncs] = each(float64(p.after.syncs - p.before.syncs))
	}
	if p.writes != nil {
		s[writes] = each(float64(p.after.writes - p.before.writes))
	}
	s.answers(p.load.Micros)
	return s, nil
}

// answers adds the p50 and p99 response times to the sample, if any were recorded.
func (s sample) answers(micros []float64) {
	if len(micros) > 0 {
		slices.Sort(micros)
		s[answerP50], s[answerP99] = stats.Quantile(micros, 0.5), stats.Quantile(micros, 0.99)
	}
}

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

// used holds the processes' cumulative resource use since their start.
type used struct {
	own, steps time.Duration
	mallocs    float64
	syncs      int
	writes     uint64
}

func (p *pair) used(ctx context.Context) (u used, err error) {
	u.syncs = countSyncs(p.trace)
	if p.writes != nil {
		if u.writes, err = p.writes(ctx); err != nil {
			return u, err
		}
	}
	if p.admin != "" {
		if u.mallocs, err = mallocs(ctx, p.admin); err != nil {
			return u, err
		}
	}
	if u.steps, err = p.steps.CPU(); err != nil {
		return u, err
	}
	for _, c := range append([]*process.Child{p.child}, p.beside...) {
		if c == nil {
			continue
		}
		took, err := c.CPU()
		if err != nil {
			return u, err
		}
		u.own += took
	}
	return u, nil
}

var mallocsLine = regexp.MustCompile(`(?m)^# Mallocs = (\d+)$`)

// mallocs reads a process's total number of allocations from its /debug/pprof endpoint.
func mallocs(ctx context.Context, admin string) (float64, error) {
	body, err := fetch(ctx, "http://"+admin+"/debug/pprof/heap?debug=1")
	if err != nil {
		return 0, err
	}
	m := mallocsLine.FindSubmatch(body)
	if m == nil {
		return 0, fmt.Errorf("count allocations: the heap profile of %s has no such line", admin)
	}
	return strconv.ParseFloat(string(m[1]), 64)
}

func fetch(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, fmt.Errorf("fetch %s: %w", url, err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, fmt.Errorf("fetch: %w", err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %d", response.StatusCode)
	}
	if err != nil {
		return nil, fmt.Errorf("fetch %s: %w", url, err)
	}
	return body, nil
}

// measurePublish benchmarks publishing to JetStream, with the client and the server in the same child process.
func measurePublish(ctx context.Context, b *bench, dir string) (sample, error) {
	warm, load := b.loads.ingressWarm, b.loads.ingressFor
	child, err := startRole(ctx, roleStorePublish,
		"-dir", dir, "-transport", string(storeTransport), "-clients", strconv.Itoa(load.Clients),
		"-warm-for", warm.For.String(), "-warm-most", strconv.Itoa(warm.Most),
		"-for", load.For.String(), "-most", strconv.Itoa(load.Most))
	if err != nil {
		return nil, err
	}
	defer child.Stop()
	out, err := child.Wait()
	if err != nil {
		return nil, err
	}
	var p store.Published
	if err := json.Unmarshal(out, &p); err != nil {
		return nil, fmt.Errorf("read what %s printed: %w", roleStorePublish, err)
	}
	return published(p, p.CPU), nil
}

// measureRemote benchmarks publishing from this process to a JetStream server in a child process.
func measureRemote(ctx context.Context, b *bench, dir string) (sample, error) {
	child, err := startRole(ctx, roleStoreServe, "-dir", dir)
	if err != nil {
		return nil, err
	}
	defer child.Stop()
	if _, err := store.PublishTo(ctx, child.URL, store.Load(b.loads.ingressWarm)); err != nil {
		return nil, child.Explain(err)
	}
	before, err := child.CPU()
	if err != nil {
		return nil, err
	}
	p, err := store.PublishTo(ctx, child.URL, store.Load(b.loads.ingressFor))
	if err != nil {
		return nil, child.Explain(err)
	}
	after, err := child.CPU()
	if err != nil {
		return nil, err
	}
	s := published(p, after-before)
	rss, err := child.PeakRSS()
	s[peakRSS] = float64(rss) / (1 << 20)
	return s, err
}

func published(p store.Published, took time.Duration) sample {
	s := sample{
		perSecond: float64(p.Events) / p.Elapsed.Seconds(),
		cpu:       micros(took) / math.Max(1, float64(p.Events)),
	}
	s.answers(p.Micros)
	return s
}
