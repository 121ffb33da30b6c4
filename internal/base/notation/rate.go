package notation

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// This file reads the numbers and keys of limits, in one way for steps and for the tasks of workflows.

// MaxInFlight is the most calls at a time that a limit can allow.
const MaxInFlight = 1024

// Bounds of a rate, in events a second: one a day, and more than a dispatcher sends.
const (
	minRate = 1.0 / 86400
	maxRate = 1e6
)

var errRate = errors.New(`want how many events a second, such as "50", or "30/m" or "100/h"`)

// ParseRate reads "50", "50/s", "30/m" or "100/h", and returns the number for a second.
func ParseRate(s string) (float64, error) {
	number, unit, found := strings.Cut(s, "/")
	seconds := map[string]float64{"s": 1, "m": 60, "h": 3600}[unit]
	if !found {
		seconds = 1
	}
	n, err := strconv.ParseFloat(number, 64)
	if rate := n / seconds; err == nil && seconds > 0 && rate >= minRate && rate <= maxRate {
		return rate, nil
	}
	return 0, fmt.Errorf("%w; got %q", errRate, s)
}

// LimitKey returns a text as the key of a limit. One that is long or no UTF-8 becomes its beginning and a hash, which can be stored and shown.
func LimitKey(text string) string {
	const most, kept = 80, 60
	if len(text) <= most && utf8.ValidString(text) {
		return text
	}
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%s...%x", strings.ToValidUTF8(text[:min(len(text), kept)], ""), sum[:8])
}
