package workflow

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"strings"
)

// Error is an error of the language, in the form of RFC 9457.
type Error struct {
	Type   string `json:"type"`
	Status int    `json:"status"`
	Title  string `json:"title,omitempty"`
	Detail string `json:"detail,omitempty"`
	// Instance is the JSON pointer of the task that has failed.
	Instance string `json:"instance,omitempty"`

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

// JSON returns the error as a JSON object.
func (e *Error) JSON() []byte {
	text, _ := json.Marshal(e) // of texts and a number: it cannot fail
	return text
}

const (
	standardTypes = "https://open-workflow-specification.org/spec/1.0.0/errors/"
	// limitType is the type of the errors that no try catches: a retry would only meet the limit again.
	limitType = "https://sidestep.dev/errors/limit"
	// maxDetail bounds the texts of an Error, in bytes.
	maxDetail = 512
)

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
	return newError(standardTypes+"configuration", 400, "Not configured", format, args...)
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
