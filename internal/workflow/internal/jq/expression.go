package jq

import (
	"errors"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
)

// Expression is a jq program. Set its Text, and call Compile.
type Expression struct {
	Text      string
	path      fieldPath
	code      *gojq.Code
	shortened *gojq.Code // optimized variant of code (see shortcuts.go), or nil
	Variables []string   // names of the variables to pass to code, in order
}

// UnknownVariable is the error for an expression that reads the named variable, which does not exist.
type UnknownVariable string

func (v UnknownVariable) Error() string { return "unknown variable " + string(v) }

// Meter adds to a meter.Meter the state of the jq functions that are written in Go.
type Meter struct {
	meter.Meter
	Signer  Signer // nil where signed_url may not be called
	UsedNow bool   // an expression has used the time
	Tails   *Tails
	lookups lookups
}

// End finishes the work that Begin started, and drops its caches.
func (m *Meter) End() {
	m.Meter.End()
	m.Tails, m.lookups = nil, lookups{}
}

// Signer implements the jq function signed_url. The result is a URL or an error.
type Signer interface {
	SignedURL(reference, life any) any
}

func (m *Meter) signedURL(reference, life any) any {
	if m.Signer == nil {
		return errors.New("signed_url is not for filters, nor beside $secrets: call it in an earlier task")
	}
	return m.Signer.SignedURL(reference, life)
}

// Evaluate returns the expression's only result, or null if it has none. lookUp returns the value of a variable. If hasSecrets is
// set, an error leaves out jq's message.
func (e *Expression) Evaluate(m *Meter, input any, lookUp func(name string) any, hasSecrets bool) (result any, err error) {
	if field, found := e.path.in(input); found {
		return field, m.Spend(stepsOfAPath, 0)
	}
	values := make([]any, len(e.Variables))
	for i, name := range e.Variables {
		if name == MeterVariable {
			values[i] = m
		} else {
			values[i] = lookUp(name)
		}
	}
	if e.shortened != nil {
		if result, err = e.run(e.shortened, m, input, values, hasSecrets); m.Exceeded != noShortcut {
			return result, err
		}
		m.Exceeded = nil
	}
	return e.run(e.code, m, input, values, hasSecrets)
}

func (e *Expression) run(code *gojq.Code, m *Meter, input any, values []any, hasSecrets bool) (result any, err error) {
	results := code.RunWithContext(m, input, values...)
	m.Machine, m.lookups = results, lookups{}
	for n := 0; ; n++ {
		next, more := results.Next()
		failure, failed := next.(error)
		switch {
		case m.Exceeded != nil: // a limit applies even if the expression caught the error
			return nil, m.Exceeded
		case !more:
			return result, nil
		case failed && hasSecrets: // jq's error message may quote the secret
			return nil, faults.ExpressionError("%.100s: has failed; the reason may have a secret in it, and is not shown", e.Text)
		case failed:
			return nil, faults.ExpressionError("%.100s: %v", e.Text, failure)
		case n > 0:
			return nil, faults.ExpressionError("%.100s: has several results; put [ ] around it for a list", e.Text)
		}
		result = next
	}
}

// AnyVariable is a wildcard: while it is among the known variables, every variable name is accepted.
const AnyVariable = "*"
