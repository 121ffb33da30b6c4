package workflow

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Error is an error of the language, in the form of RFC 9457.
type Error struct {
	Type   string `json:"type"`
	Status int    `json:"status"`
	Title  string `json:"title,omitempty"`
	Detail string `json:"detail,omitempty"`
	// Instance is the JSON pointer of the task that has failed.
	Instance string `json:"instance,omitempty"`
	// Refusal, unless nil, is the answer of which Detail is the beginning. JSON leaves it out.
	Refusal *Refusal `json:"refusal,omitempty"`
	// RetryAfter is that of the Outcome. JSON leaves it out, too.
	RetryAfter time.Duration `json:"retryAfter,omitempty"`

	raised bool
	task   string // the path of the innermost task that has ended with it
}

func (e *Error) Error() string {
	text := cmp.Or(e.Title, e.Type)
	if e.Detail != "" {
		text += ": " + e.Detail
	}
	if e.Instance == "" {
		return text
	}
	return "task " + e.Instance + ": " + text
}

// Raised reports whether a raise task has made the error, which is then an end that the author intended.
func (e *Error) Raised() bool { return e.raised }

// OfExpression reports whether jq has failed, which is mostly a mistake in the file.
func (e *Error) OfExpression() bool { return e.Type == standardTypes+"expression" }

// JSON returns the error as a JSON object, as senders may see it.
func (e *Error) JSON() []byte {
	shown := *e
	shown.Refusal, shown.RetryAfter = nil, 0
	text, _ := json.Marshal(shown) // of texts and a number: it cannot fail
	return text
}

const (
	standardTypes = "https://open-workflow-specification.org/spec/1.0.0/errors/"
	// limitType is the type of the errors that no try catches: a retry would only meet the limit again.
	limitType = "https://sidestep.dev/errors/limit"
	// maxDetail bounds the texts of an Error, in bytes.
	maxDetail = 512
)

// ErrorType returns the standard type for a name such as "timeout". A URI stays as it is.
func ErrorType(name string) string {
	if strings.ContainsAny(name, ":/") {
		return name
	}
	return standardTypes + name
}

func newError(errorType string, status int, title, format string, args ...any) *Error {
	return &Error{Type: errorType, Status: status, Title: title, Detail: shorten(fmt.Sprintf(format, args...))}
}

// shorten makes a copy, so that the long text can be freed.
func shorten(text string) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), maxDetail)], ""))
}

func expressionError(format string, args ...any) *Error {
	return newError(standardTypes+"expression", 400, "Expression failed", format, args...)
}

func validationError(format string, args ...any) *Error {
	return newError(standardTypes+"validation", 400, "Invalid data", format, args...)
}

func timeoutError(format string, args ...any) *Error {
	return newError(standardTypes+"timeout", 408, "Timed out", format, args...)
}

// ConfigurationError is the error of an effect that its workflow's settings or documents do not allow.
func ConfigurationError(format string, args ...any) *Error {
	return newError(standardTypes+"configuration", 400, notConfigured, format, args...)
}

// SecretError is the error of a call whose secret does not exist, or is not granted.
func SecretError(format string, args ...any) *Error {
	return newError(standardTypes+"authorization", 403, notConfigured, format, args...)
}

// Titles by which formerly knows its errors, also when they were stored or come from another workflow.
const (
	notConfigured = "Not configured"
	noToken       = "No token"
)

// formerly returns the type and status that earlier releases gave the error. A catch that was written for them still takes it.
func (e *Error) formerly() (errorType string, status int) {
	switch {
	case e.Title == notConfigured && e.Type == standardTypes+"authorization":
		return standardTypes + "configuration", 400
	case e.Title == noToken && e.Type == standardTypes+"communication":
		return standardTypes + "authentication", 401
	}
	return e.Type, e.Status
}

// LimitError is the error of a run that has met a limit.
func LimitError(format string, args ...any) *Error {
	return newError(limitType, 500, "Limit exceeded", format, args...)
}

// sameType compares the types of errors. Standard types match by their last segment, as the specification and its
// conformance kit spell them in several ways.
func sameType(a, b string) bool {
	return a == b || isStandard(a) && isStandard(b) && path.Base(a) == path.Base(b)
}

func isStandard(errorType string) bool {
	return strings.HasPrefix(errorType, "https://open-workflow-specification.org/") || strings.HasPrefix(errorType, "https://serverlessworkflow.io/")
}

var (
	readsType   = regexp.MustCompile(`\.type\b|"type"\s*\]`)
	otherDomain = regexp.MustCompile(`serverlessworkflow\\*\.io`)
)

// OtherErrorDomain says what is wrong at each of Program.ErrorComparisons.
const OtherErrorDomain = "compares a type with one under serverlessworkflow.io, but the errors that Sidestep raises are under " + standardTypes +
	`: use errors.with.type, which takes both, or a test such as endswith("/timeout")`

// checkErrorDomain notes an expression that expects the standard errors under their other domain alone.
func (c *compiler) checkErrorDomain(n node, text string) {
	if otherDomain.MatchString(text) && readsType.MatchString(text) && !strings.Contains(text, "open-workflow-specification") &&
		!slices.Contains(c.program.ErrorComparisons, n.place("")) { // an entry of "use" is compiled wherever it is used
		c.spend(cost{bytes: 128 + len(n.field)})
		c.program.ErrorComparisons = append(c.program.ErrorComparisons, n.place(""))
	}
}
