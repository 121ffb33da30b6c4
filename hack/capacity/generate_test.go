package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/capacity"
)

// capacityFolder is where "go generate" runs this program.
const capacityFolder = "../../internal/admin/capacity"

// measured.go must match the benchmark results, and the example in the docs must match the model.
func TestPagesAndModelAgree(t *testing.T) {
	t.Parallel()
	const what = "run \"make generate\", and commit what changes"
	want, err := measured(capacityFolder)
	if err != nil {
		t.Fatal(err)
	}
	if is, err := os.ReadFile(filepath.Join(capacityFolder, measuredFile)); err != nil || !bytes.Equal(is, want) {
		t.Fatalf("%s does not have what was measured last (%v): %s", measuredFile, err, what)
	}
	page, err := os.ReadFile(filepath.Join(capacityFolder, capacityPage))
	if err != nil {
		t.Fatal(err)
	}
	next, err := withExample(page)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(next, page) {
		t.Errorf("the example of docs/administration/capacity.md is not the model's: %s", what)
	}
}

const costsHead = "| broker | mode | steps | KiB | dispatcher, µs/event | broker, µs/event | events/s |\n|---|---|---:|---:|---:|---:|---:|\n"

func TestWhatIsMissingInAPageIsNamed(t *testing.T) {
	t.Parallel()
	results, err := os.ReadFile(filepath.Join(capacityFolder, resultsPage))
	if err != nil {
		t.Fatal(err)
	}
	without := func(text []byte, line string) string {
		var b strings.Builder
		found := false
		for l := range strings.Lines(string(text)) {
			if strings.HasPrefix(l, line) {
				found = true
				continue
			}
			b.WriteString(l)
		}
		if !found {
			t.Fatalf("the page has no line that begins with %q", line)
		}
		return b.String()
	}
	for line, want := range map[string]string{
		"<!-- scale-nats:begin -->":                "no section scale-nats",
		"| CPU per sequence: Colocated / Always |": "no row \"CPU per sequence: Colocated / Always\"",
		"| processor, idle |":                      "no row \"processor, idle\"",
		"| kafka | Never | 5 | 1 |":                "kafka, Never, 5 steps, 1 KiB was not measured",
	} {
		if _, err := source(without(results, line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("without %q: got %v, want %q", line, err, want)
		}
	}
}

func TestCostsAreMedians(t *testing.T) {
	t.Parallel()
	got, err := number("1,234.5 (1–2)")
	if err != nil || got != 1234.5 {
		t.Errorf("got %v, %v", got, err)
	}
	if _, err := number("– (1)"); err == nil {
		t.Error("a dash is a number")
	}
	if _, _, err := readCosts(costsHead + "| nats | Always | 1 | 1 | 70 (60–80) |\n"); err == nil {
		t.Error("a row without its broker is taken")
	}
}

// The capacity model's CPU time per sequence must be near the figure from an independent benchmark. They need not be equal,
// because that benchmark may have run on a faster machine.
func TestTheModelIsNearToWhatWasMeasuredApart(t *testing.T) {
	t.Parallel()
	perf, err := os.ReadFile(filepath.Join(capacityFolder, resultsPage))
	if err != nil {
		t.Fatal(err)
	}
	text, err := part(string(perf), "bench-hop")
	if err != nil {
		t.Fatal(err)
	}
	for _, mode := range []string{capacity.Always, capacity.Never} {
		cells, err := row(text, "Sidestep "+mode)
		if err != nil {
			t.Fatal(err)
		}
		apart, err := number(cells[3]) // CPU/sequence, µs
		if err != nil {
			t.Fatal(err)
		}
		l := capacity.Load{Events: 1, Size: 1 << 10, Steps: 5, Channels: 5, Mode: mode, Broker: capacity.Embedded, Cores: 2, Zones: 1, Copies: 1}
		p, err := l.Plan()
		if err != nil {
			t.Fatal(err)
		}
		if ratio := 1e6 / p.Dispatchers.PerCore / apart; ratio < 0.4 || ratio > 2.5 {
			t.Errorf("%s: the model has %.0f µs, and %.0f were measured apart", mode, 1e6/p.Dispatchers.PerCore, apart)
		}
	}
}
