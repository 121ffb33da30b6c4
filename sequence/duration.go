package sequence

import (
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// ErrDuration is wrapped by every error of ParseDuration.
var ErrDuration = notation.ErrISODuration

// ParseDuration reads a duration of Knative's DeliverySpec: ISO 8601, not negative, with a decimal
// fraction (of '.' or ',') in any of its fields. Knative accepts every string that ParseDuration
// does. Knative keeps one digit of a fraction, ParseDuration as many as fit into nanoseconds.
func ParseDuration(s string) (time.Duration, error) { return notation.ParseISODuration(s) }
