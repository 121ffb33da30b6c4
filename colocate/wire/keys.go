package wire

import (
	"strings"

	"github.com/sidestep-dev/sidestep/internal/scope"
)

// KeysHeader lets a sidecar compute the same Idempotency-Key for each step as a dispatcher would:
//
//	sidestep-keys: <scope of the run>;<identity>.<exit>;<identity>.<exit>...
//
// The steps are in slip order. The header is separate because older sidecars reject unknown fields in a slip. They ignore this
// header, so their steps get no key.
const KeysHeader = "sidestep-keys"

// KeyStep is one step in a KeysHeader.
type KeyStep struct {
	// Identity identifies the step. If empty, the step gets no key.
	Identity string
	// Exit, if set, is mixed into the idempotency keys of all later steps; see After.
	Exit string
}

// String returns the step as it is appended to a KeysHeader.
func (s KeyStep) String() string { return ";" + s.Identity + "." + s.Exit }

// Key returns the step's Idempotency-Key within the given scope, or "" if the step gets no key.
func (s KeyStep) Key(of string) string {
	if s.Identity == "" || of == "" {
		return ""
	}
	return scope.Key(of, s.Identity)
}

// After takes the scope of step s, and returns the scope of the steps after it. A scope is an input to a step's idempotency key.
func (s KeyStep) After(of string) string {
	if s.Exit == "" || of == "" {
		return of
	}
	return scope.Within(of, s.Exit)
}

// Keys are the steps in a KeysHeader.
type Keys string

// ParseKeys splits the value of a KeysHeader. The value needs no validation, because it is hashed before any step sees it.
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
