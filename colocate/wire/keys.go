package wire

import (
	"strings"

	"github.com/sidestep-dev/sidestep/internal/scope"
)

// KeysHeader lets a sidecar compute the same Idempotency-Key for each step as a dispatcher would:
//
//	sidestep-keys: <scope of the run>;<identity>.<exit>;<identity>.<exit>...
//
// The scope is a hash from which all keys of the run are derived. One KeyStep follows for each entry of Slip.Steps. This data is not
// part of the Slip, because older sidecars reject unknown fields there. They ignore this header, and call their steps without a key.
const KeysHeader = "sidestep-keys"

// KeyStep is one step in a KeysHeader.
type KeyStep struct {
	// Identity is the step's ID, which is hashed into its Idempotency-Key. If it is empty, the step is called without a key.
	Identity string
	// Exit is an ID that is set if the step's answer leaves its flow. It is hashed into the idempotency keys of all later steps. An event
	// that reaches a step twice, as in a loop, thus has a different key each time.
	Exit string
}

// String returns the step as it is appended to a KeysHeader.
func (s KeyStep) String() string { return ";" + s.Identity + "." + s.Exit }

// Key hashes the run's scope (see KeysHeader) and s.Identity into the step's Idempotency-Key. It returns "" if either is empty.
func (s KeyStep) Key(of string) string {
	if s.Identity == "" || of == "" {
		return ""
	}
	return scope.Key(of, s.Identity)
}

// After returns the scope to pass to Key for the steps that follow s. It differs from the given scope only if s.Exit is set.
func (s KeyStep) After(of string) string {
	if s.Exit == "" || of == "" {
		return of
	}
	return scope.Within(of, s.Exit)
}

// Keys is the part of a KeysHeader that lists the steps, still unparsed: "<identity>.<exit>;<identity>.<exit>...".
type Keys string

// ParseKeys splits the value of a KeysHeader. It validates nothing, because steps never see these strings, only hashes of them.
func ParseKeys(value string) (scope string, steps Keys) {
	scope, rest, _ := strings.Cut(value, ";")
	return scope, Keys(rest)
}

// Step returns step number i, or the zero value if there is none.
func (k Keys) Step(i int) (s KeyStep) {
	for text := range strings.SplitSeq(string(k), ";") {
		if i--; i < 0 {
			s.Identity, s.Exit, _ = strings.Cut(text, ".")
			break
		}
	}
	return s
}
