package sequence

import (
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// ErrDuration is wrapped by every error of ParseDuration.
var ErrDuration = notation.ErrISODuration

// ParseDuration parses a duration of Knative's DeliverySpec: non-negative ISO 8601, where any field may have a decimal fraction
// after '.' or ','. Knative accepts every string that ParseDuration accepts. Knative keeps only one digit of a fraction, whereas
// ParseDuration has nanosecond precision.
func ParseDuration(s string) (time.Duration, error) { return notation.ParseISODuration(s) }
