package workflow

import (
	"encoding/json"
	"regexp"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// LimitKey is the metadata key that sets a call's Limit.
const LimitKey = ownPrefix + "limit"

// Limit caps the rate and concurrency of calls that share a key. The code that performs the effects enforces it.
type Limit struct {
	Name string
	// Rate is in calls per second. 0 means unlimited.
	Rate        float64
	MaxInFlight int

	by *expression // computes a call's key; if nil, all calls share one key
}

var limitName = regexp.MustCompile(`^[a-zA-Z0-9][\w.-]{0,62}$`)

func (c *compiler) limit(n node) *Limit {
	if !n.isObject() {
		n.problem("want fields such as {name: embeddings, by: '${ .customer }', rate: 20/s}")
		return nil
	}
	n.only("name", "by", "rate", "max-in-flight")
	name := n.need("name")
	l := &Limit{Name: name.text(), MaxInFlight: n.get("max-in-flight").integer(1, notation.MaxInFlight), by: c.expression(n.get("by"))}
	if name.isString() && !limitName.MatchString(l.Name) {
		name.problem("want a name of up to 63 letters, digits, '-', '_' and '.'")
	}
	if given := n.get("rate"); given.given {
		text, _ := values.ScalarText(given.data)
		var err error
		if l.Rate, err = notation.ParseRate(text); err != nil {
			given.problem("want calls in a second, minute or hour, such as 20/s, 30/m or 100/h")
		}
	}
	return l
}

// LimitsIn returns the limits declared in a Program.Text, without compiling it.
func LimitsIn(text string) (all []Limit) {
	for _, rest := range strings.Split(text, `"`+LimitKey+`":`)[1:] {
		var fields map[string]any
		_ = json.NewDecoder(strings.NewReader(rest)).Decode(&fields) // on error the name stays empty, and the match is skipped
		field := func(name string) string {
			text, _ := values.ScalarText(fields[name])
			return text
		}
		if l := (Limit{Name: field("name")}); l.Name != "" {
			l.Rate, _ = notation.ParseRate(field("rate"))
			slots, _ := strconv.Atoi(field("max-in-flight"))
			l.MaxInFlight = min(max(slots, 0), notation.MaxInFlight)
			all = append(all, l)
		}
	}
	return all
}

// limitKey evaluates the call's key for a per-key limit. A null key becomes "", so all such calls share one limit.
func (at *activation) limitKey() (string, error) {
	l := at.task.limit
	if l == nil || l.by == nil {
		return "", nil
	}
	data, err := at.fill(l.by, at.frame.Input)
	if at.meter.Made = 0; err != nil { // the result is temporary, so do not count it as the run's memory
		return "", err
	}
	text, isScalar := values.ScalarText(data)
	if !isScalar && data != nil {
		return "", faults.ExpressionError("the key of the limit %s is %s, want a text or a number", l.Name, values.KindOf(data))
	}
	if _, isText := data.(string); !isText && strings.Contains(text, ".") && !strings.ContainsAny(text, "eE") {
		text = strings.TrimSuffix(strings.TrimRight(text, "0"), ".") // 1042.0 and 1042 are the same key
	}
	return strings.Clone(notation.LimitKey(text)), nil
}
