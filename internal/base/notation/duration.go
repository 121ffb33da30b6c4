// Package notation parses user-written durations, rates, patterns and choices, and suggests corrections for misspelt words.
package notation

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
	"time"
)

// ErrISODuration is wrapped by every error of ParseISODuration.
var ErrISODuration = errors.New("not an ISO 8601 duration such as PT0.5S, PT2M or P1DT12H")

// ErrGoDuration is returned by ParseDuration for invalid input that does not begin with P.
var ErrGoDuration = errors.New("want a duration such as 500ms, 30s or 2m")

// long matches leading weeks and days, which time.ParseDuration does not support.
var long = regexp.MustCompile(`^(?:([0-9]{1,4})w)?(?:([0-9]{1,5})d)?(.*)$`)

// ParseDuration parses a duration such as 500ms, 1m30s, 7d or PT1M (ISO 8601). The result may be negative.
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
			if total += time.Duration(n.Int64()*days) * 24 * time.Hour; total < 0 { // overflow
				return 0, ErrGoDuration
			}
		}
	}
	if m[3] == "" && m[1]+m[2] != "" {
		return total, nil
	}
	rest, err := time.ParseDuration(m[3])
	if err != nil || rest > 0 && total+rest < 0 {
		return 0, ErrGoDuration
	}
	return total + rest, nil
}

// Calendar units have the same fixed lengths as in Knative: the average Gregorian year, a twelfth of that for a month, and 24
// hours for a day.
const (
	day   = 24 * time.Hour
	month = 2629746 * time.Second // 30.436875 days
	year  = 12 * month
)

type unit struct {
	mark   byte
	length time.Duration
}

// dateUnits and timeUnits list the units in the order in which they must appear.
func dateUnits() []unit { return []unit{{'Y', year}, {'M', month}, {'W', 7 * day}, {'D', day}} }

func timeUnits() []unit {
	return []unit{{'H', time.Hour}, {'M', time.Minute}, {'S', time.Second}}
}

// ParseISODuration parses a non-negative ISO 8601 duration, as used in Knative's DeliverySpec. Any field may have a decimal
// fraction, written with '.' or ','. Knative accepts every string that this function accepts, but keeps only one digit of a
// fraction, whereas this function keeps nanoseconds.
func ParseISODuration(s string) (time.Duration, error) {
	fail := func(why string) (time.Duration, error) {
		return 0, fmt.Errorf("%q is %w: %s", s, ErrISODuration, why)
	}
	rest, ok := strings.CutPrefix(s, "P")
	if !ok {
		return fail("it does not begin with P")
	}
	if rest == "0" { // Knative accepts "P0" for zero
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

// addFields parses the fields in s and adds them to total. The units must appear in the given order, each at most once. It
// returns a description of the error, or "".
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

// maxDigits limits the digits in one field. More are of no use for a time.Duration, and would overflow Knative's parser.
const maxDigits = 18
