package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
)

// quietCounts are the numbers of Sequences that are measured.
var quietCounts = []int{5_000, 20_000}

// quietResult holds the measurements of a first start and a restart for each entry of quietCounts.
type quietResult struct {
	backend string
	machine string
	starts  [][2]start
}

// measureQuiet measures a dispatcher whose Sequences get no events. It starts it twice for each entry of quietCounts.
func measureQuiet(ctx context.Context, o options, dir string, progress io.Writer) (*quietResult, error) {
	r := &quietResult{backend: o.backend, machine: machine()}
	say := func(format string, v ...any) { fmt.Fprintf(progress, format+"\n", v...) }
	for _, sequences := range quietCounts {
		o.channels = sequences * steps
		within := filepath.Join(dir, fmt.Sprint(sequences))
		if err := os.MkdirAll(within, 0o700); err != nil {
			return r, err
		}
		starts, err := quietStarts(ctx, o, within, say)
		if err != nil {
			return r, fmt.Errorf("%d Sequences: %w", sequences, err)
		}
		r.starts = append(r.starts, starts)
	}
	return r, nil
}

func quietStarts(ctx context.Context, o options, dir string, say func(string, ...any)) (starts [2]start, err error) {
	b, err := startBroker(ctx, o.backend, dir)
	if err != nil {
		return starts, err
	}
	defer b.stop()
	s, err := startStep()
	if err != nil {
		return starts, err
	}
	defer s.close()
	if err := writeManifests(filepath.Join(dir, manifestsFile), namespace, o.channels, s.url, b.config); err != nil {
		return starts, err
	}
	for i := range starts {
		m := &meter{options: o, dir: dir, step: s, broker: b, say: say}
		if err := m.quiet(ctx, &starts[i]); err != nil {
			return starts, err
		}
		say("%d Sequences, start %d: ready after %v, %v of processor time, %s",
			o.channels/steps, i+1, starts[i].ready.Round(time.Millisecond), starts[i].spent, mebibytes(starts[i].idle))
	}
	return starts, nil
}

func (m *meter) quiet(ctx context.Context, s *start) (err error) {
	defer func() {
		for _, c := range m.children {
			c.kill()
		}
	}()
	if s.ready, err = m.start(ctx, 1); err != nil {
		return err
	}
	if s.spent, err = process.CPU(m.children[0].pid()); err != nil {
		return err
	}
	if s.idle, err = m.atRest(ctx); err != nil {
		return err
	}
	s.stop, err = m.stop()
	return err
}

func (r *quietResult) text() string { return r.markdown() }

func (r *quietResult) markdown() string {
	var s strings.Builder
	fmt.Fprintf(&s, "Sequences of %d steps that get no events, in one standalone process (%s):\n\n"+
		"| Sequences | start | until ready | processor time | memory at rest |\n|---:|---|---:|---:|---:|\n", steps, r.machine)
	for i, sequences := range quietCounts {
		for j, x := range r.starts[i] {
			fmt.Fprintf(&s, "| %d | %s | %s | %s | %s |\n", sequences, [...]string{"first", "again"}[j], seconds(x.ready),
				seconds(x.spent), mebibytes(x.idle))
		}
	}
	return s.String()
}

// section returns the name of the report's section in the document.
func (r *quietResult) section() string {
	if r.backend == embedded {
		return "scale-quiet"
	}
	return "scale-quiet-" + r.backend
}
