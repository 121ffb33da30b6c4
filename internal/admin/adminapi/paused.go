package adminapi

import (
	"slices"
	"strings"
)

// PausedAnnotation lists the paused subscriptions of a SidestepChannel, separated by commas. The value "true" pauses all of them.
const PausedAnnotation = "sidestep.dev/paused"

const allPaused = "true"

// IsPaused reports whether the annotation names a subscription.
func IsPaused(annotation, name string) bool {
	if annotation == "" {
		return false
	}
	names := pausedNames(annotation)
	return slices.Contains(names, name) || slices.Contains(names, allPaused)
}

func pausedNames(annotation string) []string {
	return strings.FieldsFunc(annotation, func(r rune) bool { return r == ',' || r == ' ' })
}

// SetPaused returns the annotation's value after pausing or resuming subscriptions, or "" if the annotation should be removed. Pass every
// subscription of the channel in all, and the ones to change in some.
func SetPaused(annotation string, all, some []string, paused bool) string {
	now := make([]string, 0, len(all))
	for _, name := range all {
		is := IsPaused(annotation, name)
		if slices.Contains(some, name) {
			is = paused
		}
		if is {
			now = append(now, name)
		}
	}
	slices.Sort(now)
	return strings.Join(slices.Compact(now), ",")
}
