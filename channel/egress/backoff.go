package egress

import (
	"cmp"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"
)

// Defaults and limits of a Policy's pauses.
const (
	// DefaultDelay is the pause before the first retry if the policy sets no Delay.
	DefaultDelay = 200 * time.Millisecond
	// NoDelay is the Policy.Delay that turns pauses off.
	NoDelay time.Duration = -1
	// MaxDefaultPause caps the pauses that grow from DefaultDelay. It does not apply to a Delay set by the user.
	MaxDefaultPause = time.Minute
	// maxPause keeps arithmetic from overflowing: 2^62 ns is 146 years.
	maxPause = 1 << 62
	// jitter is the largest fraction by which a pause is lengthened. It never shortens a pause: the
	// user's delay is the minimum.
	jitter = 0.1
)

// Pause returns the backoff after attempt n, counting from 1: delay*n if linear, or delay*2^(n-1) if exponential, as in Knative. A longer
// Retry-After wins if the policy honors that header; pass 0 for none. Up to 10% of jitter keeps events that failed together from retrying
// together.
func (p *Policy) Pause(n int, retryAfter time.Duration) time.Duration {
	delay, most := p.Delay, time.Duration(maxPause)
	switch {
	case delay == 0:
		delay, most = DefaultDelay, MaxDefaultPause
	case delay < 0:
		delay = 0
	}
	pause := grow(delay, n, p.Backoff)
	pause = min(pause, cmp.Or(p.MaxDelay, most))
	if p.RetryAfterMax != nil {
		pause = max(pause, min(retryAfter, *p.RetryAfterMax))
	}
	if extra := int64(float64(pause) * jitter); extra > 0 && pause < maxPause && !p.NoJitter {
		pause += time.Duration(rand.Int64N(extra + 1))
	}
	return pause
}

// grow returns the backoff after attempt n. It saturates at maxPause instead of overflowing.
func grow(delay time.Duration, n int, b Backoff) time.Duration {
	n = max(n, 1)
	if b == Linear {
		if delay > maxPause/time.Duration(n) {
			return maxPause
		}
		return delay * time.Duration(n)
	}
	if delay > 0 && (n > 62 || delay > maxPause>>(n-1)) {
		return maxPause
	}
	return delay << (n - 1)
}

// Retryable reports whether a retry may succeed: either there was no response, or Knative's channels retry this status (404, 408,
// 409, 429, and 500 and above). A 2xx with an unusable body is not retried, because the step has run.
// channel/internal/engine/retry.go counts the attempts and makes the final decision.
func Retryable(r Result) bool {
	switch s := r.Status; s {
	case 0, http.StatusNotFound, http.StatusRequestTimeout, http.StatusConflict, http.StatusTooManyRequests:
		return true
	default:
		return s >= http.StatusInternalServerError
	}
}

// retryAfter parses the Retry-After header of a 429 or 503, which holds seconds or an HTTP-date (RFC 9110, 10.2.3). It returns 0
// if the value is invalid.
func retryAfter(status int, value string, now time.Time) time.Duration {
	if value == "" || (status != http.StatusTooManyRequests && status != http.StatusServiceUnavailable) {
		return 0
	}
	// If a service and its gateway both send the header, the values are joined with commas. Take the first value, but do not
	// split a date at the comma after its weekday.
	if end := strings.Index(value, "GMT,"); value[0] <= '9' {
		value, _, _ = strings.Cut(value, ",")
	} else if end >= 0 {
		value = value[:end+len("GMT")]
	}
	if seconds, ok := digits(value); ok {
		return seconds
	}
	if whole, fraction, is := strings.Cut(value, "."); is && strings.Trim(fraction, "0123456789") == "" { // some APIs send fractions
		if seconds, ok := digits(whole); ok {
			rest, _ := time.ParseDuration("0." + fraction + "s")
			return seconds + rest
		}
	}
	if at, err := http.ParseTime(value); err == nil {
		return max(0, at.Sub(now))
	}
	return 0
}

// digits parses a whole number of seconds. A huge number saturates rather than counting as invalid.
func digits(s string) (time.Duration, bool) {
	const most = maxPause / time.Second
	var n time.Duration
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return 0, false
		}
		n = min(n*10+time.Duration(s[i]-'0'), most)
	}
	return n * time.Second, true
}
