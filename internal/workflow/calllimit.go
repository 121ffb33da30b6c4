package workflow

import (
	"encoding/json"
	"regexp"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// LimitKey in the metadata of a call gives it a Limit.
const LimitKey = ownPrefix + "limit"

// Limit says how many calls with one key may be made. Whoever performs the effects keeps to it.
type Limit struct {
	Name string
	// Rate is in calls a second. 0 is any number.
	Rate        float64
	MaxInFlight int

	by *expression // nil: all calls have one key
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
		text, _ := scalarText(given.data)
		var err error
		if l.Rate, err = notation.ParseRate(text); err != nil {
			given.problem("want calls in a second, minute or hour, such as 20/s, 30/m or 100/h")
		}
	}
	return l
}

// LimitsIn returns the limits that a Program.Text names. It compiles nothing.
func LimitsIn(text string) (all []Limit) {
	for _, rest := range strings.Split(text, `"`+LimitKey+`":`)[1:] {
		var fields map[string]any
		_ = json.NewDecoder(strings.NewReader(rest)).Decode(&fields) // else it is data that only looks like a limit, and has no name
		field := func(name string) string {
			text, _ := scalarText(fields[name])
			return text
		}
		if l := (Limit{Name: field("name")}); l.Name != "" {
			l.Rate, _ = notation.ParseRate(field("rate"))
			places, _ := strconv.Atoi(field("max-in-flight"))
			l.MaxInFlight = min(max(places, 0), notation.MaxInFlight)
			all = append(all, l)
		}
	}
	return all
}

// limitKey evaluates the key of a call. Calls for which it is null share one.
func (at *activation) limitKey() (string, error) {
	l := at.task.limit
	if l == nil || l.by == nil {
		return "", nil
	}
	data, err := at.fill(l.by, at.frame.Input)
	if at.meter.made = 0; err != nil { // nothing of it is kept
		return "", err
	}
	text, isScalar := scalarText(data)
	if !isScalar && data != nil {
		return "", expressionError("the key of the limit %s is %s, want a text or a number", l.Name, kindOf(data))
	}
	if _, isText := data.(string); !isText && strings.Contains(text, ".") && !strings.ContainsAny(text, "eE") {
		text = strings.TrimSuffix(strings.TrimRight(text, "0"), ".") // 1042.0 is 1042
	}
	return strings.Clone(notation.LimitKey(text)), nil
}
