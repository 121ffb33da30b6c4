package faults

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path"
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

	// FromRaise is set by a raise task.
	FromRaise bool `json:"-"`
	// Task is the path of the innermost task that failed with this error.
	Task string `json:"-"`
	// Round names the innermost loop iteration that failed with this error. Item is the start of its item, as JSON.
	Round, Item string `json:"-"`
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
func (e *Error) Raised() bool { return e.FromRaise }

// OfExpression reports whether the error comes from a jq expression, which usually means a bug in the workflow.
func (e *Error) OfExpression() bool { return e.Type == StandardTypes+"expression" }

// JSON encodes the error with only the fields that may be shown to the event's sender.
func (e *Error) JSON() []byte {
	shown := *e
	shown.Refusal, shown.RetryAfter = nil, 0
	text, _ := json.Marshal(shown) // strings and numbers always marshal
	return text
}

const (
	StandardTypes = "https://open-workflow-specification.org/spec/1.0.0/errors/"
	// LimitType is the error type for exceeded limits. A try never catches it, because a retry would hit the same limit.
	LimitType = "https://sidestep.dev/errors/limit"
	// MaxDetail is the maximum length of each string in an Error, in bytes.
	MaxDetail = 512
)

// ErrorType returns the standard type for a name such as "timeout". A URI stays as it is.
func ErrorType(name string) string {
	if strings.ContainsAny(name, ":/") {
		return name
	}
	return StandardTypes + name
}

func New(errorType string, status int, title, format string, args ...any) *Error {
	return &Error{Type: errorType, Status: status, Title: title, Detail: Shorten(fmt.Sprintf(format, args...))}
}

// Shorten truncates text to MaxDetail bytes. It returns a copy, so that the original can be freed.
func Shorten(text string) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), MaxDetail)], ""))
}

func ExpressionError(format string, args ...any) *Error {
	return New(StandardTypes+"expression", 400, "Expression failed", format, args...)
}

func ValidationError(format string, args ...any) *Error {
	return New(StandardTypes+"validation", 400, "Invalid data", format, args...)
}

func TimeoutError(format string, args ...any) *Error {
	return New(StandardTypes+"timeout", 408, "Timed out", format, args...)
}

// ConfigurationError returns the error for an effect that the workflow's settings or OpenAPI documents do not allow.
func ConfigurationError(format string, args ...any) *Error {
	return New(StandardTypes+"configuration", 400, notConfigured, format, args...)
}

// SecretError returns the error for a call whose secret does not exist or is not granted to the workflow.
func SecretError(format string, args ...any) *Error {
	return New(StandardTypes+"authorization", 403, notConfigured, format, args...)
}

// These titles identify the errors whose type has changed since earlier releases; see Error.formerly. We match on the title because it
// survives when an error is stored or passed to another workflow.
const (
	notConfigured = "Not configured"
	NoToken       = "No token"
)

// formerly returns the type and status that earlier releases used for e, so that catches written for those releases still match.
func (e *Error) formerly() (errorType string, status int) {
	switch {
	case e.Title == notConfigured && e.Type == StandardTypes+"authorization":
		return StandardTypes + "configuration", 400
	case e.Title == NoToken && e.Type == StandardTypes+"communication":
		return StandardTypes + "authentication", 401
	}
	return e.Type, e.Status
}

// LimitError returns the error for a run that exceeded a limit.
func LimitError(format string, args ...any) *Error {
	return New(LimitType, 500, "Limit exceeded", format, args...)
}

// sameType compares the types of errors. Standard types match by their last segment, as the specification and its
// conformance kit spell them in several ways.
func sameType(a, b string) bool {
	return a == b || isStandard(a) && isStandard(b) && path.Base(a) == path.Base(b)
}

func isStandard(errorType string) bool {
	return strings.HasPrefix(errorType, "https://open-workflow-specification.org/") || strings.HasPrefix(errorType, "https://serverlessworkflow.io/")
}

// Catchable returns err as an *Error if a workflow may catch it, and nil otherwise.
func Catchable(err error) *Error {
	if fault := (*Error)(nil); errors.As(err, &fault) && fault.Type != LimitType {
		return fault
	}
	return nil
}

func (filter *Error) Matches(e *Error) bool {
	fits := func(want, got string) bool { return want == "" || want == got }
	is := func(errorType string, status int) bool {
		return (filter.Type == "" || sameType(filter.Type, errorType)) && (filter.Status == 0 || filter.Status == status)
	}
	return (is(e.Type, e.Status) || is(e.formerly())) && fits(filter.Title, e.Title) && fits(filter.Instance, e.Instance) &&
		(fits(filter.Detail, e.Detail) || e.Refusal != nil && filter.Detail == e.Refusal.Body)
}

// Refusal is the HTTP error response that caused an Error. A workflow can read it only inside a catch. It is saved with the run, in a field
// that earlier releases ignore.
type Refusal struct {
	Body   string            `json:"body,omitempty"`
	Header map[string]string `json:"header,omitempty"`
}

// Clip truncates untrusted text, so that it does not crowd out the rest of an error message.
func Clip(text string) string {
	const maxBytes = 100
	if len(text) <= maxBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxBytes], "") + "..."
}
