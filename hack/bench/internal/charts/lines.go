package charts

import (
	"bytes"
	"fmt"
	"html"
	"math"
	"strings"
)

// lines is a line chart. Its legend is above the plot, where it covers nothing.
type lines struct {
	title string
	x, y  axis
	lines []line
}

type line struct {
	name   string
	points []point
}

type point struct{ x, y float64 }

// axis defines how values are scaled and labeled. By default, ticks are at 1, 2 and 5 times the powers of ten.
type axis struct {
	log   bool
	text  func(float64) string
	ticks []float64
}

// Layout of the chart, in pixels.
const (
	width, height     = 860, 460
	left, right       = 72, 24
	bottom            = 40
	titleAt, legendAt = 28, 54
	legendLine        = 20
	letter            = 6.4 // generous estimate of the average character width
)

const style = `
text{font:12px system-ui,-apple-system,"Segoe UI",sans-serif;fill:#57606a}
.title{font-size:15px;font-weight:600;fill:#1f2328}
.ground{fill:#fff}
path{fill:none;stroke-width:2;stroke-linejoin:round}.grid{stroke:#e4e8eb;stroke-width:1}
.c0{--c:#0f8a7e}.c1{--c:#d1600a}.c2{--c:#8250df}.c3{--c:#3b6fe0}.c4{--c:#c02a6b}.c5{--c:#8c6d00}.c6{--c:#57606a}
g path{stroke:var(--c)}g circle{fill:var(--c)}
@media(prefers-color-scheme:dark){
text{fill:#9aa5ae}.title{fill:#e6edf3}.ground{fill:#0d1117}.grid{stroke:#2a313a}
.c0{--c:#3fc7b8}.c1{--c:#f2994a}.c2{--c:#b68cff}.c3{--c:#7ea6ff}.c4{--c:#f07aa9}.c5{--c:#d9b93b}.c6{--c:#c3ccd4}}
`

// svg renders the chart as SVG.
func (l *lines) svg() []byte {
	var out bytes.Buffer
	fmt.Fprintf(&out, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" width="%d" height="%d" role="img" aria-label="%s">`+"\n",
		width, height, width, height, html.EscapeString(l.title))
	fmt.Fprintf(&out, "<style>%s</style>\n", style)
	fmt.Fprintf(&out, `<rect class="ground" width="%d" height="%d" rx="6"/>`+"\n", width, height)
	fmt.Fprintf(&out, `<text class="title" x="%d" y="%d">%s</text>`+"\n", left, titleAt, html.EscapeString(l.title))
	top := l.legend(&out) + 16
	across := l.x.scale(l.xs(), left+12, width-right-12)
	up := l.y.scale(l.ys(), height-bottom, float64(top))
	for _, v := range up.ticks {
		fmt.Fprintf(&out, `<path class="grid" d="M%d %.1fH%d"/><text x="%d" y="%.1f" text-anchor="end">%s</text>`+"\n",
			left, up.at(v), width-right, left-8, up.at(v)+4, l.y.text(v))
	}
	for _, v := range across.ticks {
		fmt.Fprintf(&out, `<path class="grid" d="M%.1f %dV%d"/><text x="%.1f" y="%d" text-anchor="middle">%s</text>`+"\n",
			across.at(v), top, height-bottom, across.at(v), height-bottom+20, l.x.text(v))
	}
	for colour, line := range l.lines {
		var path strings.Builder
		fmt.Fprintf(&out, `<g class="c%d">`, colour)
		for i, p := range line.points {
			fmt.Fprintf(&path, "%c%.1f %.1f", "ML"[min(i, 1)], across.at(p.x), up.at(p.y))
			fmt.Fprintf(&out, `<circle cx="%.1f" cy="%.1f" r="3"/>`, across.at(p.x), up.at(p.y))
		}
		fmt.Fprintf(&out, `<path d="%s"/></g>`+"\n", path.String())
	}
	out.WriteString("</svg>\n")
	return out.Bytes()
}

// legend draws the legend, and returns the y coordinate at which it ends.
func (l *lines) legend(out *bytes.Buffer) int {
	x, y := float64(left), legendAt
	for colour, line := range l.lines {
		wide := 34 + letter*float64(len([]rune(line.name)))
		if x+wide > width-right {
			x, y = left, y+legendLine
		}
		fmt.Fprintf(out, `<g class="c%d"><path d="M%.1f %dh18"/></g><text x="%.1f" y="%d">%s</text>`+"\n", colour, x, y-4, x+24, y, html.EscapeString(line.name))
		x += wide + 8
	}
	return y
}

func (l *lines) xs() (all []float64) {
	for _, line := range l.lines {
		for _, p := range line.points {
			all = append(all, p.x)
		}
	}
	return all
}

func (l *lines) ys() (all []float64) {
	for _, line := range l.lines {
		for _, p := range line.points {
			all = append(all, p.y)
		}
	}
	return all
}

// scale maps values to pixel coordinates.
type scale struct {
	at    func(float64) float64
	ticks []float64
}

func (a axis) scale(values []float64, from, to float64) scale {
	least, most := math.Inf(1), math.Inf(-1)
	for _, v := range values {
		least, most = min(least, v), max(most, v)
	}
	s := scale{ticks: a.ticks}
	if s.ticks == nil {
		s.ticks = round(least, most)
	}
	least, most = min(least, s.ticks[0]), max(most, s.ticks[len(s.ticks)-1])
	place := func(v float64) float64 { return v }
	if a.log {
		place = math.Log
	}
	s.at = func(v float64) float64 { return from + (to-from)*(place(v)-place(least))/(place(most)-place(least)) }
	return s
}

// round returns axis ticks that cover the given range. They are powers of ten if that gives at least five ticks, and otherwise 1,
// 2 and 5 times the powers of ten.
func round(least, most float64) []float64 {
	for _, steps := range [][]float64{{1}, {1, 2, 5}} {
		var all []float64
		for power := math.Floor(math.Log10(least)); power <= math.Ceil(math.Log10(most)); power++ {
			for _, s := range steps {
				all = append(all, s*math.Pow(10, power))
			}
		}
		for len(all) > 2 && all[1] <= least {
			all = all[1:]
		}
		for len(all) > 2 && all[len(all)-2] >= most {
			all = all[:len(all)-1]
		}
		if len(all) >= 5 || len(steps) > 1 {
			return all
		}
	}
	return nil
}
