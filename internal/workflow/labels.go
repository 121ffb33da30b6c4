package workflow

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// LabelsKey is the metadata key under which a document or task defines labels. Users can search for runs by label.
const LabelsKey = "sidestep.dev/labels"

const maxLabels = 8

var labelName = regexp.MustCompile(`^[a-zA-Z][a-zA-Z0-9_.-]{0,62}$`)

type label struct {
	name  string
	value template
}

func (c *compiler) labels(n node) (all []label) {
	for name, value := range n.members() {
		if _, isScalar := values.ScalarText(value.data); !isScalar {
			value.problem("want an expression such as '${ .customer }', or a text")
			continue
		}
		if !labelName.MatchString(name) {
			value.problem("want a name of up to 63 letters, digits, '_', '-' and '.' that begins with a letter")
		}
		all = append(all, label{name, c.template(value)})
		if names := &c.program.labelNames; len(*names) <= maxLabels && !slices.Contains(*names, name) {
			*names = append(*names, name)
		}
	}
	if len(all) > maxLabels {
		n.problem("has %d labels, want %d at most", len(all), maxLabels)
	} else if all != nil && len(c.program.labelNames) > maxLabels {
		n.problem("want %d labels at most in the workflow and its tasks together", maxLabels)
	}
	return all
}

// HasLabels reports whether the workflow defines labels on its input.
func (p *Program) HasLabels() bool { return len(p.labels) > 0 }

// MayHaveLabels reports whether a definition in JSON (Program.Text) mentions labels. It does not compile the text.
func MayHaveLabels(text string) bool { return strings.Contains(text, `"`+LabelsKey+`":`) }

// HasTaskLabels reports whether a task of a definition in JSON has labels, which older releases refuse.
func HasTaskLabels(text string) bool {
	if !MayHaveLabels(text) {
		return false
	}
	p, err := Compile(text)
	return err == nil && slices.ContainsFunc(p.tasks, func(t *task) bool { return t.labels != nil })
}

// Labels evaluates the run's labels on its raw input and calls set for each.
func (r *Run) Labels(clock func() time.Time, set func(name, value string)) {
	r.startMeter(clock)
	defer r.meter.LeaveGate()
	root := activation{Run: r, task: r.program.root, frame: r.state.Root}
	root.label(r.program.labels, r.state.Root.Raw, set)
}

// label evaluates the labels and passes each to the callback. It evaluates them even if the callback is nil, so that a run does the same
// work with and without run history. A label must never fail a run, so it is skipped if its expression fails or does not return a string,
// number or boolean.
func (at *activation) label(labels []label, of *value, set func(name, value string)) {
	for _, l := range labels {
		made, exceeded := at.meter.Made, at.meter.Exceeded
		data, err := at.fill(l.value, of)
		if text, isScalar := values.ScalarText(data); err == nil && isScalar && set != nil {
			if _, isText := data.(string); !isText && strings.Contains(text, ".") && !strings.ContainsAny(text, "eE") {
				text = strings.TrimSuffix(strings.TrimRight(text, "0"), ".") // a search for 1042 must also find 1042.0
			}
			set(l.name, text)
		}
		at.meter.Made, at.meter.Exceeded = made, exceeded // restore the meter, so that the label's memory and exceeded limits do not affect the run
	}
}
