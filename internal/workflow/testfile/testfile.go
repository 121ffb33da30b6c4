// Package testfile defines the format of *.test.yaml files, which "sidestep capture" writes and "sidestep test" runs.
// docs/workflows/testing.md explains each field, and ../schemas/test.json is the schema for editors.
package testfile

import (
	"encoding/json"
	"fmt"
	"regexp"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// File holds the test cases of one workflow. Paths in it are relative to the test file's directory.
type File struct {
	Workflow  string            `json:"workflow"`
	Name      string            `json:"name,omitzero"`
	With      []string          `json:"with,omitzero"`
	Documents map[string]string `json:"documents,omitzero"`
	Given
	Cases []Case `json:"cases"`
}

// Given holds the fixtures that can be set for a whole file or for a single case.
type Given struct {
	Env     map[string]string            `json:"env,omitempty"`
	Secrets map[string]map[string]string `json:"secrets,omitempty"`
	Calls   map[string]Answers           `json:"calls,omitempty"`
}

// Case is a test case, which runs the workflow once.
type Case struct {
	Name       string            `json:"name"`
	ID         string            `json:"id,omitzero"`
	Start      time.Time         `json:"start,omitzero"`
	Input      json.RawMessage   `json:"input,omitzero"`
	Attributes map[string]string `json:"attributes,omitempty"`
	Headers    map[string]string `json:"headers,omitempty"`
	Given
	Events    []Event   `json:"events,omitzero"`
	StopAfter *Duration `json:"stopAfter,omitzero"`
	Expect    Expect    `json:"expect,omitzero"`

	// Line is where the case begins in its file.
	Line int `json:"-"`
}

// Answers holds the mock answers for one task, one per call. If Always is set, a single answer serves all calls.
type Answers struct {
	List   []Answer
	Always bool
}

// MarshalJSON encodes a single answer if Always is set, and a list otherwise.
func (a Answers) MarshalJSON() ([]byte, error) {
	if a.Always {
		return json.Marshal(a.List[0])
	}
	return json.Marshal(a.List)
}

// Answer is the mock result of one attempt at a call.
type Answer struct {
	To       *Request          `json:"to,omitzero"`
	After    Duration          `json:"after,omitzero"`
	Status   int               `json:"status,omitzero"`
	Headers  map[string]string `json:"headers,omitempty"`
	Body     json.RawMessage   `json:"body,omitzero"`
	Base64   []byte            `json:"base64,omitzero"`
	NoAnswer string            `json:"noAnswer,omitzero"`
	Error    *Error            `json:"error,omitzero"`
	Later    *Later            `json:"later,omitzero"`
}

// The values of Answer.NoAnswer.
const (
	Refused = "refused"
	Closed  = "closed"
	Timeout = "timeout"
)

// Later is a late answer, which is posted to the call's callback link.
type Later struct {
	After  Duration        `json:"after,omitzero"`
	Choice *string         `json:"choice,omitzero"`
	Body   json.RawMessage `json:"body,omitzero"`
	Failed *string         `json:"failed,omitzero"`
}

// Event is an event that the Broker delivers some time after the case starts.
type Event struct {
	After      Duration          `json:"after,omitzero"`
	Type       string            `json:"type"`
	Attributes map[string]string `json:"attributes,omitempty"`
	Data       json.RawMessage   `json:"data,omitzero"`
}

// Error is either the mock error of a called flow or the error that the run is expected to fail with.
type Error struct {
	Type   string `json:"type,omitzero"`
	Status int    `json:"status,omitzero"`
	Title  string `json:"title,omitzero"`
	Detail string `json:"detail,omitzero"`
	Task   string `json:"task,omitzero"`
}

// Expect holds the assertions of a case. Unless Error or Waiting is set, the run must complete.
type Expect struct {
	Output    json.RawMessage   `json:"output,omitzero"`
	OutputHas json.RawMessage   `json:"outputHas,omitzero"`
	Error     *Error            `json:"error,omitzero"`
	Waiting   []string          `json:"waiting,omitzero"`
	MayLose   []string          `json:"mayLose,omitzero"`
	Calls     map[string]Calls  `json:"calls,omitempty"`
	Events    []json.RawMessage `json:"events,omitzero"`
	Took      *Span             `json:"took,omitzero"`
}

// Calls describes the calls that one task is expected to make.
type Calls struct {
	Times    *int      `json:"times,omitzero"`
	Request  *Request  `json:"request,omitzero"`
	Requests []Request `json:"requests,omitzero"`
}

// Request is a recorded request, or the parts of a request that a case expects.
type Request struct {
	After   *Duration          `json:"after,omitzero"`
	Method  string             `json:"method,omitzero"`
	URL     string             `json:"url,omitzero"`
	Path    string             `json:"path,omitzero"`
	Query   map[string]*string `json:"query,omitzero"`
	Headers map[string]*string `json:"headers,omitzero"`
	Body    json.RawMessage    `json:"body,omitzero"`
}

// Span is a range of durations. A file may give one duration for both ends.
type Span struct {
	Min *Duration `json:"min,omitzero"`
	Max *Duration `json:"max,omitzero"`
}

// Duration is written as 500ms, 2h, 3d or P3D.
type Duration time.Duration

const day = Duration(24 * time.Hour)

var zeroUnits = regexp.MustCompile(`([dhm])(0m)?0s$`)

func (d Duration) String() string {
	text := time.Duration(d % day).String()
	if d >= day {
		text = fmt.Sprintf("%dd%s", int64(d/day), text)
	}
	return zeroUnits.ReplaceAllString(text, "$1")
}

// MarshalText implements encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

func parseDuration(text string) (_ Duration, valid bool) {
	d, err := notation.ParseDuration(text)
	return Duration(d), err == nil && d >= 0 && Duration(d) <= 3660*day
}
