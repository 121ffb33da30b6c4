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

// Error is an error as the workflow language defines it, in the format of RFC 9457.
type Error struct {
	Type   string `json:"type"`
	Status int    `json:"status"`
	Title  string `json:"title,omitempty"`
	Detail string `json:"detail,omitempty"`
	// Instance is the JSON pointer of the task that has failed.
	Instance string `json:"instance,omitempty"`
	// Refusal, if not nil, is the server's error response. Detail has only the start of its body. The JSON method omits Refusal.
	Refusal *Refusal `json:"refusal,omitempty"`
	// RetryAfter is the minimum delay before a catch retries the failed call. The JSON method omits it.
	RetryAfter time.Duration `json:"retryAfter,omitempty"`

	raised bool
	task   string // path of the innermost task that failed with this error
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

// Raised reports whether the error comes from a raise task, which means that the workflow's author intended it.
func (e *Error) Raised() bool { return e.raised }

// OfExpression reports whether the error comes from a jq expression, which usually means a bug in the workflow.
func (e *Error) OfExpression() bool { return e.Type == standardTypes+"expression" }

// JSON encodes the error with only the fields that may be shown to the event's sender.
func (e *Error) JSON() []byte {
	shown := *e
	shown.Refusal, shown.RetryAfter = nil, 0
	text, _ := json.Marshal(shown) // strings and numbers always marshal
	return text
}

const (
	standardTypes = "https://open-workflow-specification.org/spec/1.0.0/errors/"
	// limitType is the error type for exceeded limits. A try never catches it, because a retry would hit the same limit.
	limitType = "https://sidestep.dev/errors/limit"
	// maxDetail is the maximum length of each string in an Error, in bytes.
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

// shorten truncates text to maxDetail bytes. It returns a copy, so that the original can be freed.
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

// ConfigurationError returns the error for an effect that the workflow's settings or OpenAPI documents do not allow.
func ConfigurationError(format string, args ...any) *Error {
	return newError(standardTypes+"configuration", 400, notConfigured, format, args...)
}

// SecretError returns the error for a call whose secret does not exist or is not granted to the workflow.
func SecretError(format string, args ...any) *Error {
	return newError(standardTypes+"authorization", 403, notConfigured, format, args...)
}

// These titles identify the errors whose type has changed since earlier releases; see Error.formerly. We match on the title because it
// survives when an error is stored or passed to another workflow.
const (
	notConfigured = "Not configured"
	noToken       = "No token"
)

// formerly returns the type and status that earlier releases used for e, so that catches written for those releases still match.
func (e *Error) formerly() (errorType string, status int) {
	switch {
	case e.Title == notConfigured && e.Type == standardTypes+"authorization":
		return standardTypes + "configuration", 400
	case e.Title == noToken && e.Type == standardTypes+"communication":
		return standardTypes + "authentication", 401
	}
	return e.Type, e.Status
}

// LimitError returns the error for a run that exceeded a limit.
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

// OtherErrorDomain is the warning to show for each entry of Program.ErrorComparisons.
const OtherErrorDomain = "compares a type with one under serverlessworkflow.io, but the errors that Sidestep raises are under " + standardTypes +
	`: use errors.with.type, which takes both, or a test such as endswith("/timeout")`

// checkErrorDomain warns about an expression that expects error types under serverlessworkflow.io only. Sidestep's standard error types
// use another domain (see standardTypes).
func (c *compiler) checkErrorDomain(n node, text string) {
	if otherDomain.MatchString(text) && readsType.MatchString(text) && !strings.Contains(text, "open-workflow-specification") &&
		!slices.Contains(c.program.ErrorComparisons, n.place("")) { // warn only once, even if the expression is reused
		c.spend(cost{bytes: 128 + len(n.field)})
		c.program.ErrorComparisons = append(c.program.ErrorComparisons, n.place(""))
	}
}
