package wire

import (
	"strings"

	"github.com/sidestep-dev/sidestep/internal/scope"
)

// KeysHeader has what a sidecar needs to give each step the Idempotency-Key that a dispatcher would give it:
//
//	sidestep-keys: <scope of the run>;<identity>.<exit>;<identity>.<exit>...
//
// The steps are in the order of the slip. It is a header of its own, as older sidecars refuse unknown fields in a slip. They
// ignore this header, and their steps go without a key.
const KeysHeader = "sidestep-keys"

// KeyStep is one step in a KeysHeader.
type KeyStep struct {
	// Identity names the step; "": it wants no key.
	Identity string
	// Exit narrows the scope of the step's answer; "": the answer has the same scope.
	Exit string
}

// String returns the step as it is appended to a KeysHeader.
func (s KeyStep) String() string { return ";" + s.Identity + "." + s.Exit }

// Key returns the step's Idempotency-Key in a scope, or "" if it gets none.
func (s KeyStep) Key(of string) string {
	if s.Identity == "" || of == "" {
		return ""
	}
	return scope.Key(of, s.Identity)
}

// After returns the scope of the step's answer.
func (s KeyStep) After(of string) string {
	if s.Exit == "" || of == "" {
		return of
	}
	return scope.Within(of, s.Exit)
}

// Keys are the steps in a KeysHeader.
type Keys string

// ParseKeys splits the value of a KeysHeader. Any text is safe, since a step sees only hashes of it.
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
