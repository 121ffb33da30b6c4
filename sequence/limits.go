package sequence

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// MaxPlaces is the most that ParsePlaces takes: no server is sent more events at a time.
const MaxPlaces = notation.MaxInFlight

// ParsePlaces reads how many events the steps of a Service take at a time.
func ParsePlaces(s string) (int, error) {
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 || n > MaxPlaces {
		return 0, fmt.Errorf("want a number from 1 to %d in quotes, got %q", MaxPlaces, s)
	}
	return n, nil
}

// ParseRate reads how many events the steps of a Service take in a time, and returns it for a
// second: "50", "50/s", "30/m" or "100/h".
func ParseRate(s string) (float64, error) { return notation.ParseRate(s) }

// ParseShare reads how many of all events are meant, and returns that as a part of 1: "10%", or "100%"
// for all.
func ParseShare(s string) (float64, error) {
	number, percent := strings.CutSuffix(s, "%")
	n, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if err != nil || !percent || !(n > 0 && n <= 100) {
		return 0, fmt.Errorf(`want a share of the events, such as "10%%", got %q`, s)
	}
	return n / 100, nil
}
