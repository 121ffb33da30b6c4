package sequence

import (
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// DeduplicateAnnotation is the annotation that sets ChannelSpec.Deduplicate on a Broker.
const DeduplicateAnnotation = "sidestep.dev/deduplicate"

// ParseDeduplicate parses a value for ChannelSpec.Deduplicate, from one second to one week.
func ParseDeduplicate(text string) (time.Duration, error) {
	d, err := notation.ParseDuration(text)
	if err != nil || d < time.Second || d > 7*24*time.Hour {
		return 0, fmt.Errorf("want how long an id is remembered, from 1s to 168h (a week), such as 24h, got %q", text)
	}
	return d, nil
}
