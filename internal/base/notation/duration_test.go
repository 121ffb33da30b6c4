package notation_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

func TestDurationsAreReadAsPeopleWriteThem(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for s, want := range map[string]time.Duration{
		"1m": time.Minute, "60s": time.Minute, "PT1M": time.Minute, "1m30s": 90 * time.Second, "1m 30s": 90 * time.Second,
		"30 s": 30 * time.Second, "500ms": 500 * time.Millisecond, "0.5s": 500 * time.Millisecond, "7d": 7 * day, "1w": 7 * day,
		"1d12h": 36 * time.Hour, "P1DT12H": 36 * time.Hour, "0": 0, "0s": 0, "0d": 0, "-1s": -time.Second,
	} {
		if got, err := notation.ParseDuration(s); err != nil || got != want {
			t.Errorf("%q: %v, %v; want %v", s, got, err, want)
		}
	}
	for _, s := range []string{"", "30", "soon", "1:30", "PT", "P", "5 minutes", "1h2", "99999999999999999999d", "9999w99999d", "99999d2000000h"} {
		if got, err := notation.ParseDuration(s); err == nil {
			t.Errorf("%q is taken for %v", s, got)
		}
	}
}
