package stream

import (
	"regexp"
	"slices"
)

var (
	// The servers' own names, the backends' names with the default prefix, and the NATS backend's subjects with any prefix.
	reservedName = regexp.MustCompile(`^(__|_INBOX\.|sidestep[._]|sidestep-(catalog|[0-3][0-9a-f])$)|` +
		`^[\w-]+\.(log\.[A-Z2-7]{20}$|anchor\.[0-3][0-9a-f]$|catalog\.((log|side|lease|deleted|shard)\.|(streams|older)$))`)
	// With any prefix and template, the Kafka backend's topics and groups contain a random ID. A digit inside tells it from long words.
	backendID  = regexp.MustCompile(`(^|[._-])[a-z2-7]{26}($|[._-])`)
	innerDigit = regexp.MustCompile(`[2-7][a-z]`)
)

// IsReserved reports whether a topic, group, stream or subject belongs to a Sidestep backend or to the server, judging by its name.
// The drivers ask the server about catalogs, streams and payload stores with other names.
func IsReserved(name string) bool {
	return reservedName.MatchString(name) || slices.ContainsFunc(backendID.FindAllString(name, -1), innerDigit.MatchString)
}
