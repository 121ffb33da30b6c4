package workflow

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// span is a duration that is either fixed or computed by an expression.
type span struct {
	fixed    time.Duration
	computed template
}

var units = map[string]time.Duration{
	"days": 24 * time.Hour, "hours": time.Hour, "minutes": time.Minute, "seconds": time.Second, "milliseconds": time.Millisecond,
}

func (c *compiler) span(n node) *span {
	if !n.given {
		return nil
	}
	known := len(c.problems)
	if n.isObject() {
		n.only(slices.Sorted(maps.Keys(units))...)
	}
	t := c.template(n)
	c.checkEnvAsDuration(n)
	if _, fixed := t.(literal); !fixed || len(c.problems) > known {
		return &span{computed: t}
	}
	text, _ := n.data.(string)
	n.slip(notation.MonthWarning(text))
	d, err := durationOf(n.data)
	if err != nil {
		n.problem("%v", err)
	}
	if _, err := notation.ParseISODuration(text); err != nil && text != "" {
		c.program.shortDuration = true
	}
	return &span{fixed: d}
}

// HasShortDuration reports whether a definition in JSON has a fixed duration such as 1d. Older releases read only ISO 8601.
func HasShortDuration(text string) bool {
	p, err := Compile(text)
	return err == nil && p.shortDuration
}

var errDuration = errors.New("want a duration such as PT30S or {seconds: 30}")

func durationOf(data any) (time.Duration, error) {
	d, err := signedDuration(data)
	if d < 0 {
		return 0, fmt.Errorf("%w, got the negative %.40s", errDuration, values.Encode(data))
	}
	return d, err
}

// timeLeft is like durationOf, but turns a negative duration into 0, because waits are often computed from a past deadline.
func timeLeft(data any) (time.Duration, error) {
	d, err := signedDuration(data)
	return max(d, 0), err
}

// negativeISO matches -PT5S, and also PT-5S, which results from interpolating a negative number.
var negativeISO = regexp.MustCompile(`^(PT?)?-`)

func signedDuration(data any) (time.Duration, error) {
	var sum float64
	switch v := data.(type) {
	case string:
		text, sign := v, 1.0
		if negativeISO.MatchString(v) {
			text, sign = strings.ReplaceAll(v, "-", ""), -1
		}
		d, err := notation.ParseDuration(text)
		if err != nil {
			return 0, fmt.Errorf("%w, got %.40q", errDuration, v)
		}
		sum = sign * float64(d)
	case map[string]any:
		for unit, amount := range v {
			n, isNumber := gojq.ToFloat64(amount)
			if sum += n * float64(units[unit]); !isNumber || math.IsNaN(sum) || units[unit] == 0 {
				return 0, fmt.Errorf("%w, got %.40s: %.40s", errDuration, unit, values.Encode(amount))
			}
		}
	default:
		return 0, fmt.Errorf("%w, got %s", errDuration, values.KindOf(data))
	}
	if sum > float64(MaxLife) {
		return 0, fmt.Errorf("want %d days at most", MaxLife/units["days"])
	}
	return time.Duration(max(sum, -float64(MaxLife))), nil
}

// duration evaluates s, which may be nil.
func (at *activation) duration(s *span) (time.Duration, error) { return at.durationBy(durationOf, s) }

func (at *activation) durationBy(read func(any) (time.Duration, error), s *span) (time.Duration, error) {
	switch {
	case s == nil:
		return 0, nil
	case s.computed == nil:
		return s.fixed, nil
	}
	v, err := at.evaluate(s.computed, at.frame.Input)
	if err != nil {
		return 0, err
	}
	d, err := read(v.data)
	if err != nil {
		return 0, faults.ExpressionError("%v", err)
	}
	return d, nil
}
