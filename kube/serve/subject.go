package serve

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"strings"
	"time"
)

var (
	errNoToken  = errors.New("no token: want Authorization: Bearer, with a token for the channel's audience")
	errBadToken = errors.New("the token is not a JWT")
)

// maxExpires caps a token's expiry at the end of the year 9999, to avoid overflow.
const maxExpires = 253402300799

// subjectOf returns the subject and expiry that a token claims. Neither is verified yet.
func subjectOf(authorization string) (subject string, expires time.Time, err error) {
	token, ok := strings.CutPrefix(authorization, "Bearer ")
	if !ok || token == "" {
		return "", time.Time{}, errNoToken
	}
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return "", time.Time{}, errBadToken
	}
	claims, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return "", time.Time{}, errBadToken
	}
	var c struct {
		Subject string  `json:"sub"`
		Expires float64 `json:"exp"` // Unix seconds, possibly fractional (RFC 7519, section 2)
	}
	if err := json.Unmarshal(claims, &c); err != nil || c.Subject == "" {
		return "", time.Time{}, errBadToken
	}
	return c.Subject, time.Unix(int64(min(c.Expires, maxExpires)), 0), nil
}
