package capacity

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// Text returns the plan for people, in lines of 80 columns at most.
func (p *Plan) Text() string {
	var b strings.Builder
	l := &p.Load
	fmt.Fprintf(&b, "%s events/s of %s, %s, %s, %s on %s\n\n",
		inDigits(l.Events), inBytes(float64(l.Size)), plural(l.Steps, "step"), plural(l.Channels, "channel"), l.Mode, l.Broker)
	fmt.Fprintf(&b, "%-14s%-9s%-20s%-16s%s\n", "", "number", "each", "busy together", "one busy core carries")
	group := func(name string, g *Group) {
		each := plural(g.Cores, "core")
		if g.Memory > 0 {
			each += ", " + inBytes(float64(g.Memory))
		}
		fmt.Fprintf(&b, "%-14s%-9d%-20s%-16s%s events/s\n", name, g.Number, each, cores(g.Busy), rounded(g.PerCore))
	}
	group("dispatchers", &p.Dispatchers)
	if p.Brokers.Number > 0 {
		group("brokers", &p.Brokers)
	}
	where := "Each copy of the logs"
	if l.Size > inLog {
		where = "The payload store"
	}
	fmt.Fprintf(&b, "\n%s gets %s/s.\n", where, inBytes(p.Written))
	if l.Broker != Kafka {
		b.WriteString(p.diskText())
	} else {
		b.WriteString(p.topicsText())
	}
	if p.Partitions > 1 {
		fmt.Fprintf(&b, "The busiest channel needs %d partitions.\n", p.Partitions)
	}
	switch {
	case l.Broker == Embedded:
	case l.Copies == 1:
		b.WriteString("It is carried while a dispatcher is down. With one copy, the events on a broker\nthat is down wait for it.\n")
	case l.Zones > 1:
		fmt.Fprintf(&b, "It is carried while one of %d zones is down.\n", l.Zones)
	default:
		b.WriteString("It is carried while one of each is down.\n")
	}
	for i, what := range p.Unmeasured {
		if i == 0 {
			b.WriteString("\nNot measured:\n")
		}
		b.WriteString(wrapped("- "+what, "  "))
	}
	return b.String()
}

// topicsText says how many topics the channels need, because hosted Kafka charges for each.
func (p *Plan) topicsText() string {
	// A step's side logs are for retries (4 by default, 10 at most), dead letters and redrives.
	const own, usualSides, mostSides = 2, 4 + 2, 10 + 2
	with := func(sides int) string {
		return inDigits(float64(own + p.Load.Channels*(1+sides) + max(0, p.Partitions-1)))
	}
	return wrapped(fmt.Sprintf("Kafka gets %s topics, and about as many groups. Once every step has failed and been redriven, it keeps up to %s, "+
		"or %s with longer retries. Fewer retries and a deadLetterSink lower that; order, delays, joins and retain add more.",
		with(0), with(usualSides), with(mostSides)), "")
}

// width is the maximum line length, in columns.
const width = 80

// wrapped breaks a line between words, and indents the following lines.
func wrapped(line, indent string) string {
	var b strings.Builder
	at := 0
	for i, word := range strings.Fields(line) {
		switch {
		case i == 0:
		case at+1+len(word) > width:
			b.WriteString("\n" + indent)
			at = len(indent)
		default:
			b.WriteByte(' ')
			at++
		}
		b.WriteString(word)
		at += len(word)
	}
	return b.String() + "\n"
}

func cores(n float64) string {
	if n == 1 {
		return "1 core"
	}
	if n >= 100 {
		return rounded(n) + " cores"
	}
	return strconv.FormatFloat(n, 'f', 1, 64) + " cores"
}

func plural(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return inDigits(float64(n)) + " " + what
}

// inDigits formats a number without rounding it to a unit, with commas.
func inDigits(n float64) string {
	if n != math.Trunc(n) && n < 100 {
		return strconv.FormatFloat(n, 'g', 2, 64)
	}
	text := strconv.FormatFloat(n, 'f', 0, 64)
	for at := len(text) - 3; at > 0; at -= 3 {
		text = text[:at] + "," + text[at:]
	}
	return text
}

// rounded formats a number with two significant digits, which is the precision of the measurements.
func rounded(n float64) string {
	if n < 10 {
		return strconv.FormatFloat(n, 'g', 2, 64)
	}
	unit := math.Pow(10, math.Floor(math.Log10(n))-1)
	return inDigits(math.Round(n/unit) * unit)
}

// inBytes formats a number of bytes in the largest unit that fits.
func inBytes(n float64) string {
	unit := "B"
	for _, next := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if n < 1024 {
			break
		}
		n, unit = n/1024, next
	}
	if n == math.Trunc(n) || n >= 100 {
		return strconv.FormatFloat(n, 'f', 0, 64) + " " + unit
	}
	return strconv.FormatFloat(n, 'f', 1, 64) + " " + unit
}
