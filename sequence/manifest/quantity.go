package manifest

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

var errQuantity = errors.New("want a number of bytes such as 256Mi or 0.5Gi")

// quantity matches a number and its unit.
var quantity = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?(?:[eE]\+?[0-9]{1,2})?) ?([A-Za-z]*)$`)

// ParseBytes reads a number of bytes as people and Kubernetes write it: 268435456, 256Mi, 256MiB,
// 256M, 256MB, 0.5Gi. The result has to be a whole number.
func ParseBytes(s string) (int64, error) {
	m := quantity.FindStringSubmatch(s)
	switch {
	case m == nil:
		return 0, errQuantity
	case octal(m[1]):
		return 0, errOctal
	}
	unit, err := unitOf(m[2])
	if err != nil {
		return 0, err
	}
	n, ok := new(big.Rat).SetString(m[1])
	if !ok {
		return 0, errQuantity
	}
	n.Mul(n, new(big.Rat).SetInt64(unit))
	if !n.IsInt() || !n.Num().IsInt64() {
		return 0, fmt.Errorf("%w: this is no whole number, or too large a one", errQuantity)
	}
	return n.Num().Int64(), nil
}

// unitOf returns the number of bytes for a suffix: M is a million and Mi is 2^20. A trailing B and letter case are ignored.
func unitOf(suffix string) (int64, error) {
	if suffix == "m" || suffix == "g" || suffix == "t" {
		// Reject these suffixes as ambiguous: "m" means a thousandth to Kubernetes, but 2^20 to other programs.
		return 0, fmt.Errorf("%w: write %sB for a power of 1000, %[2]si for one of 1024", errQuantity, strings.ToUpper(suffix))
	}
	letters := strings.TrimSuffix(strings.ToLower(suffix), "b")
	base := int64(1000)
	if rest, binary := strings.CutSuffix(letters, "i"); binary && rest != "" {
		letters, base = rest, 1024
	}
	unit := int64(1)
	for _, l := range []string{"", "k", "m", "g", "t"} {
		if letters == l {
			return unit, nil
		}
		unit *= base
	}
	return 0, errQuantity
}

var errOctal = errors.New("to some programs a number that begins with 0 is octal; write it without the 0")

// octal reports whether s has a leading zero, which is ambiguous: 010 is 8 in YAML 1.1, and 10 in YAML 1.2.
func octal(s string) bool { return len(s) > 1 && s[0] == '0' && '0' <= s[1] && s[1] <= '9' }

// ParseDuration parses a duration in a setting, such as 500ms, 1m30s, 7d, or ISO 8601's PT1M. It may be negative.
func ParseDuration(s string) (time.Duration, error) { return notation.ParseDuration(s) }

// writeISO formats d as an ISO 8601 duration, as in a delivery spec.
func writeISO(d time.Duration) string {
	seconds := big.NewRat(int64(d), int64(time.Second)).FloatString(9)
	return "PT" + strings.TrimSuffix(strings.TrimRight(seconds, "0"), ".") + "S"
}
