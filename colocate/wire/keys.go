package wire

import (
	"strings"

	"github.com/sidestep-dev/sidestep/internal/scope"
)

// KeysHeader lets a sidecar compute the same Idempotency-Key for each step as a dispatcher would:
//
//	sidestep-keys: <scope of the run>;<identity>.<exit>;<identity>.<exit>...
//
// The scope is a hash that stands for the original event. Each step's key is derived from it. One KeyStep follows for each entry of
// Slip.Steps.
//
// This is a separate header because older sidecars reject a Slip with unknown fields. They ignore the header, and call steps without a key.
const KeysHeader = "sidestep-keys"

// KeyStep is one step in a KeysHeader.
type KeyStep struct {
	// Identity is the step's ID, which is hashed into its Idempotency-Key. If it is empty, the step is called without a key.
	Identity string
	// Exit is set if the step's answer leaves its flow, as at the end of a Sequence. This ID is hashed into the idempotency keys of all
	// later steps. So if the event loops back to a step, that step sees a new key, and does not take the event for a duplicate.
	Exit string
}

// String returns the step as it is appended to a KeysHeader.
func (s KeyStep) String() string { return ";" + s.Identity + "." + s.Exit }

// Key returns the step's Idempotency-Key. The argument is the scope, a hash from which all of an event's keys are derived (see KeysHeader).
// The key is "" if the scope or s.Identity is empty.
func (s KeyStep) Key(of string) string {
	if s.Identity == "" || of == "" {
		return ""
	}
	return scope.Key(of, s.Identity)
}

// After takes the value that was passed to s.Key, and returns the value to pass to the next step's Key. They differ only if s.Exit is set.
func (s KeyStep) After(of string) string {
	if s.Exit == "" || of == "" {
		return of
	}
	return scope.Within(of, s.Exit)
}

// Keys is the unparsed list of KeySteps in a KeysHeader, separated by semicolons.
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
