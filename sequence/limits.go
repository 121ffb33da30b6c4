package sequence

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// MaxPlaces is the largest concurrency limit that a Service may set; see ParsePlaces.
const MaxPlaces = notation.MaxInFlight

// ParsePlaces parses a Service's limit on concurrent calls.
func ParsePlaces(s string) (int, error) {
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 || n > MaxPlaces {
		return 0, fmt.Errorf("want a number from 1 to %d in quotes, got %q", MaxPlaces, s)
	}
	return n, nil
}

// ParseRate parses a Service's rate limit, such as "50", "50/s", "30/m" or "100/h", and returns events per second.
func ParseRate(s string) (float64, error) { return notation.ParseRate(s) }

// ParseShare parses a percentage of events, such as "10%" or "100%", and returns it as a fraction of 1.
func ParseShare(s string) (float64, error) {
	number, percent := strings.CutSuffix(s, "%")
	n, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if err != nil || !percent || !(n > 0 && n <= 100) {
		return 0, fmt.Errorf(`want a share of the events, such as "10%%", got %q`, s)
	}
	return n / 100, nil
}
