package stream

import "strings"

// IsReserved reports whether a topic, group, stream or subject belongs to a Sidestep backend or to the server, judging by its name.
func IsReserved(name string) bool {
	return strings.HasPrefix(name, "sidestep.") || strings.HasPrefix(name, "sidestep_") || strings.HasPrefix(name, "__")
}
