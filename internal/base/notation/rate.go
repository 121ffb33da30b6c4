package notation

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// This file parses the settings of rate and concurrency limits, for both steps and workflow tasks.

// MaxInFlight is the highest concurrency that a limit can be set to.
const MaxInFlight = 1024

// Bounds on a rate, in events per second. They range from one per day to more than a dispatcher can send.
const (
	minRate = 1.0 / 86400
	maxRate = 1e6
)

var errRate = errors.New(`want how many events a second, such as "50", or "30/m" or "100/h"`)

// ParseRate parses "50", "50/s", "30/m" or "100/h", and returns the rate per second.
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

// LimitKey makes the key of a per-key limit, such as a customer ID, safe to store and display. Long or non-UTF-8 text is replaced by its
// beginning and a hash.
func LimitKey(text string) string {
	const limit, kept = 80, 60
	if len(text) <= limit && utf8.ValidString(text) {
		return text
	}
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%s...%x", strings.ToValidUTF8(text[:min(len(text), kept)], ""), sum[:8])
}
