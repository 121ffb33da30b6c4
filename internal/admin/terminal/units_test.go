package terminal

import (
	"testing"
	"time"
)

func TestAge_IsNeverNegative(t *testing.T) {
	for d, want := range map[time.Duration]string{-3 * time.Second: "0 s", 0: "0 s", 3500 * time.Millisecond: "3 s"} {
		if got := Age(d); got != want {
			t.Errorf("Age(%v) = %q, want %q", d, got, want)
		}
	}
}
