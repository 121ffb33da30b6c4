package testkit

import (
	"math/rand/v2"
	"strings"
)

func Pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

func Several(random *rand.Rand, lo, hi int, one func() string) string {
	parts := make([]string, lo+random.IntN(hi-lo+1))
	for i := range parts {
		parts[i] = one()
	}
	return strings.Join(parts, ",")
}

// RandomData returns random JSON. It uses few distinct names and values, so that random schemas often apply to it.
func RandomData(random *rand.Rand, depth int) string {
	inner := func() string { return RandomData(random, depth-1) }
	switch which := random.IntN(3); {
	case depth > 0 && which == 0:
		return "[" + Several(random, 0, 3, inner) + "]"
	case depth > 0 && which == 1:
		return "{" + Several(random, 0, 3, func() string { return Pick(random, `"a":`, `"b":`, `"ab":`) + inner() }) + "}"
	}
	return Pick(random, "null", "true", "false", "0", "-0.0", "1", "1.0", "10e-1", "-1", "2", "2.5", "0.25E+1", "1e2", "100", `""`, `"a"`, `"ab"`, `"é("`, `"2026-01-01"`)
}
