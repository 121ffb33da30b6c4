package terminal

import (
	"fmt"
	"time"
)

// Brief formats a duration in at most eight characters.
func Brief(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%.1f ms", float64(d)/float64(time.Millisecond))
	case d < 1000*time.Second:
		return fmt.Sprintf("%.1f s", d.Seconds())
	case d < 100*time.Minute:
		return fmt.Sprintf("%.0f min", d.Minutes())
	case d < 100*time.Hour:
		return fmt.Sprintf("%.0f h", d.Hours())
	}
	return fmt.Sprintf("%.0f d", d.Hours()/24)
}

// Age formats an elapsed or remaining time, with no unit finer than whole seconds. A deadline that has passed is "0 s" away.
func Age(d time.Duration) string {
	if d < 100*time.Second {
		return fmt.Sprintf("%.0f s", max(0, d).Truncate(time.Second).Seconds())
	}
	if d < 100*time.Minute {
		return fmt.Sprintf("%.0f min", d.Minutes())
	}
	return Brief(d)
}

// Size formats a byte count, such as "1.5 MiB".
func Size(n int64) string {
	switch {
	case n < 1<<10:
		return fmt.Sprintf("%d B", n)
	case n < 1<<20:
		return fmt.Sprintf("%.1f KiB", float64(n)/(1<<10))
	case n < 1<<30:
		return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
	}
	return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
}

// Count formats a number of things: "1 call", "2 calls".
func Count(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return fmt.Sprintf("%d %s", n, what)
}
