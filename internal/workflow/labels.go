package workflow

import (
	"regexp"
	"strings"
	"time"
)

// LabelsKey is the key in document.metadata that defines labels, by which users can search for runs.
const LabelsKey = "sidestep.dev/labels"

const maxLabels = 8

var labelName = regexp.MustCompile(`^[a-zA-Z][a-zA-Z0-9_.-]{0,62}$`)

type label struct {
	name  string
	value template
}

func (c *compiler) labels(n node) (all []label) {
	for name, value := range n.members() {
		if _, isScalar := scalarText(value.data); !isScalar {
			value.problem("want an expression such as '${ .customer }', or a text")
			continue
		}
		if !labelName.MatchString(name) {
			value.problem("want a name of up to 63 letters, digits, '_', '-' and '.' that begins with a letter")
		}
		all = append(all, label{name, c.template(value)})
	}
	if len(all) > maxLabels {
		n.problem("has %d labels, want %d at most", len(all), maxLabels)
	}
	return all
}

// HasLabels reports whether the workflow defines any labels.
func (p *Program) HasLabels() bool { return len(p.labels) > 0 }

// Labels evaluates the run's labels on its raw input and calls set for each. A label must never fail a run, so it is skipped if
// its expression fails or does not return a string, number or boolean.
func (r *Run) Labels(clock func() time.Time, set func(name, value string)) {
	r.startMeter(clock)
	defer r.meter.leaveGate()
	root := activation{Run: r, task: r.program.root, frame: r.state.Root}
	for _, l := range r.program.labels {
		data, err := root.fill(l.value, r.state.Root.Raw)
		if text, isScalar := scalarText(data); err == nil && isScalar {
			if _, isText := data.(string); !isText && strings.Contains(text, ".") && !strings.ContainsAny(text, "eE") {
				text = strings.TrimSuffix(strings.TrimRight(text, "0"), ".") // a search for 1042 must also find 1042.0
			}
			set(l.name, text)
		}
		r.meter.made = 0 // the result is temporary, so do not count it as the run's memory
	}
}
