package charts

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/section"
)

// After editing a table, redraw the charts with: go run ./charts RESULTS.md.
func TestChartsSayWhatTheTablesSay(t *testing.T) {
	t.Parallel()
	const results = "../.."
	text, err := os.ReadFile(filepath.Join(results, "RESULTS.md"))
	if err != nil {
		t.Fatal(err)
	}
	folder := t.TempDir()
	copied := filepath.Join(folder, "RESULTS.md")
	if err := os.WriteFile(copied, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Draw(copied); err != nil {
		t.Fatal(err)
	}
	for _, c := range all {
		want, err := os.ReadFile(filepath.Join(folder, c.file))
		if os.IsNotExist(err) && !section.Has(text, c.section) {
			continue // this section has no results yet
		}
		if err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(filepath.Join(results, c.file)); err != nil || string(got) != string(want) {
			t.Errorf("%s is not drawn from the table of today: %v", c.file, err)
		}
		if !strings.Contains(string(text), "("+c.file+")") {
			t.Errorf("RESULTS.md does not show %s", c.file)
		}
	}
}

const measured = `
| payload | relay | Sidestep, files | Sidestep, S3 |
| --- | ---: | ---: | ---: |
| 1 KiB | 1,000 (900–1,100) | 500 | – |
| 2 MiB | 1,000 (900–1,100) | 500 | 250 |

| payload | files | S3 |
| --- | ---: | ---: |
| 2 MiB | 60 (55–70) | 70 |

text
`

func TestATableBecomesLines(t *testing.T) {
	t.Parallel()
	l, err := payloads(measured)
	if err != nil {
		t.Fatal(err)
	}
	if len(l.lines) != 5 || l.lines[0].name != "Sidestep, files" || !slices.Equal(l.lines[0].points, []point{{1, 1000.0 / 1024 / 500}, {2048, 4}}) ||
		!slices.Equal(l.lines[1].points, []point{{2048, 8}}) {
		t.Errorf("got %+v", l.lines)
	}
	l.title = "small <b>"
	if svg := string(l.svg()); strings.Contains(svg, "<b>") || !strings.Contains(svg, "small &lt;b&gt;") || strings.Contains(svg, "NaN") {
		t.Errorf("got %s", svg)
	}
	for _, bad := range []string{"", strings.Replace(measured, "Sidestep, files", "Backstep", 1), strings.Replace(measured, "1,000", "fast", 1)} {
		if _, err := payloads(bad); err == nil {
			t.Errorf("this is drawn: %s", bad)
		}
	}
}

func TestAxesHaveRoundValues(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		least, most float64
		want        []float64
	}{
		{16.4, 167, []float64{10, 20, 50, 100, 200}},
		{0.06, 2800, []float64{0.01, 0.1, 1, 10, 100, 1000, 10000}},
	} {
		if got := round(tt.least, tt.most); !slices.EqualFunc(got, tt.want, func(a, b float64) bool { return a/b > 0.999 && a/b < 1.001 }) {
			t.Errorf("%v to %v: got %v, want %v", tt.least, tt.most, got, tt.want)
		}
	}
	for value, want := range map[float64]string{0.1: "100 µs", 5: "5 ms", 2000: "2 s"} {
		if got := duration(value); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
