package workflow

import (
	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/openapi"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// The types that callers need from the internal packages.
type (
	Error    = faults.Error
	Problem  = faults.Problem
	Problems = faults.Problems
	Gate     = meter.Gate
	GiveWay  = meter.GiveWay
	Pause    = meter.Pause
	File     = requests.File
)

// The constants that callers need from the internal packages.
const (
	KeepKey = values.KeepKey
	MaxData = values.MaxData
)

// ConfigurationError calls faults.ConfigurationError.
func ConfigurationError(format string, args ...any) *Error {
	return faults.ConfigurationError(format, args...)
}

// ErrorType calls faults.ErrorType.
func ErrorType(name string) string { return faults.ErrorType(name) }

// LimitError calls faults.LimitError.
func LimitError(format string, args ...any) *Error { return faults.LimitError(format, args...) }

// SecretError calls faults.SecretError.
func SecretError(format string, args ...any) *Error { return faults.SecretError(format, args...) }

// MemoryToParse calls openapi.MemoryToParse.
func MemoryToParse(text []byte) int { return openapi.MemoryToParse(text) }

// IsJSON calls requests.IsJSON.
func IsJSON(contentType string) bool { return requests.IsJSON(contentType) }

// DataOf calls values.DataOf.
func DataOf(document *yaml.Node, maxBytes int) (data any, lines map[string]int, _ error) {
	return values.DataOf(document, maxBytes)
}

// MemoryOf calls values.MemoryOf.
func MemoryOf(text []byte) int { return values.MemoryOf(text) }

// TooLarge calls values.TooLarge.
func TooLarge(what string) *Error { return values.TooLarge(what) }
