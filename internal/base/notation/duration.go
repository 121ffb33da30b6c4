// Package notation reads durations as people and Knative write them, in one way everywhere.
package notation

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
	"time"
)

// ErrISODuration is wrapped by every error of ParseISO.
var ErrISODuration = errors.New("not an ISO 8601 duration such as PT0.5S, PT2M or P1DT12H")

// ErrGoDuration is the error of Parse for a text that does not begin with P.
var ErrGoDuration = errors.New("want a duration such as 500ms, 30s or 2m")

// long has weeks and days, which Go's own durations lack.
var long = regexp.MustCompile(`^(?:([0-9]{1,4})w)?(?:([0-9]{1,5})d)?(.*)$`)

// ParseDuration reads a duration as people write it in settings: 500ms, 1m30s, 7d, and
// PT1M, as in a delivery. It may be negative.
func ParseDuration(s string) (time.Duration, error) {
	if strings.HasPrefix(s, "P") {
		return ParseISODuration(s)
	}
	m := long.FindStringSubmatch(strings.ReplaceAll(s, " ", ""))
	if m == nil {
		return 0, ErrGoDuration
	}
	var total time.Duration
	for i, days := range []int64{7, 1} {
		if m[i+1] != "" {
			n, _ := new(big.Int).SetString(m[i+1], 10)
			total += time.Duration(n.Int64()*days) * 24 * time.Hour
		}
	}
	if m[3] == "" && m[1]+m[2] != "" {
		return total, nil
	}
	rest, err := time.ParseDuration(m[3])
	if err != nil {
		return 0, ErrGoDuration
	}
	return total + rest, nil
}

// The lengths that Knative gives to the units whose length depends on the
// date: a year has the average length of a Gregorian one, a month a twelfth of
// it, and a day 24 hours.
const (
	day   = 24 * time.Hour
	month = 2629746 * time.Second // 30.436875 days
	year  = 12 * month
)

type unit struct {
	mark   byte
	length time.Duration
}

// dateUnits and timeUnits are in the order in which a duration names them.
func dateUnits() []unit { return []unit{{'Y', year}, {'M', month}, {'W', 7 * day}, {'D', day}} }

func timeUnits() []unit {
	return []unit{{'H', time.Hour}, {'M', time.Minute}, {'S', time.Second}}
}

// ParseISODuration reads a duration of Knative's DeliverySpec: ISO 8601, not negative, with a decimal
// fraction (of '.' or ',') in any of its fields. Knative accepts every string that ParseISO does.
// Knative keeps one digit of a fraction, ParseISO as many as fit into nanoseconds.
func ParseISODuration(s string) (time.Duration, error) {
	fail := func(why string) (time.Duration, error) {
		return 0, fmt.Errorf("%q is %w: %s", s, ErrISODuration, why)
	}
	rest, ok := strings.CutPrefix(s, "P")
	if !ok {
		return fail("it does not begin with P")
	}
	if rest == "0" { // a form of zero that Knative takes
		return 0, nil
	}
	date, clock, timed := strings.Cut(rest, "T")
	if date == "" && clock == "" || timed && clock == "" {
		return fail("it names no length")
	}
	total := new(big.Rat)
	if why := addFields(total, date, dateUnits()); why != "" {
		return fail(why)
	}
	if why := addFields(total, clock, timeUnits()); why != "" {
		return fail(why)
	}
	nanos := new(big.Int).Quo(total.Num(), total.Denom())
	if !nanos.IsInt64() {
		return fail("it is longer than 292 years")
	}
	return time.Duration(nanos.Int64()), nil
}

// addFields adds the fields of s in the given units, which come in that order and at most once
// each. It returns the fault, or "".
func addFields(total *big.Rat, s string, units []unit) string {
	for s != "" {
		n := strings.IndexFunc(s, func(r rune) bool { return (r < '0' || r > '9') && r != '.' && r != ',' })
		if n < 0 {
			return fmt.Sprintf("there is no unit after %q", s)
		}
		if n > maxDigits {
			return "it has too many digits"
		}
		digits := strings.Replace(s[:n], ",", ".", 1)
		amount, ok := new(big.Rat), digits != "" && digits[0] != '.' && digits[n-1] != '.'
		if ok {
			_, ok = amount.SetString(digits)
		}
		if !ok {
			return fmt.Sprintf("there is no number before %q", s[n:])
		}
		for len(units) > 0 && units[0].mark != s[n] {
			units = units[1:]
		}
		if len(units) == 0 {
			return fmt.Sprintf("its unit %q is unknown or not in its place", s[n:n+1])
		}
		length := new(big.Rat).SetInt64(int64(units[0].length))
		total.Add(total, amount.Mul(amount, length))
		s, units = s[n+1:], units[1:]
	}
	return ""
}

// maxDigits of one field: more say nothing within 292 years and a nanosecond,
// and 18 are as many as Knative reads without its own overflow.
const maxDigits = 18
