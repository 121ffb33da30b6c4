package join

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Limits of a Spec.
const (
	// MaxSlots limits how many branches of a Parallel, or event types of a Trigger, one join can wait for.
	MaxSlots  = 64
	MinWithin = time.Second
	MaxWithin = 365 * 24 * time.Hour
)

// The values of onTimeout.
const (
	DeadLetter = "DeadLetter"
	Continue   = "Continue"
)

// Spec is the configuration of a join.
type Spec struct {
	// Within is the join's timeout. It starts when an event enters the Parallel, or when the Trigger receives the first part.
	Within time.Duration
	// Continue makes a timed-out join proceed with the parts that have arrived. Otherwise they become a dead letter.
	Continue bool `json:",omitempty"`
	// Types are the event types that a Trigger joins, and By is the attribute that holds the join key. Both are empty for a Parallel.
	Types []string `json:",omitempty"`
	By    string   `json:",omitempty"`
}

// ParseWithin parses and validates a value for Spec.Within.
func ParseWithin(text string) (time.Duration, error) {
	d, err := notation.ParseDuration(text)
	if err == nil && (d < MinWithin || d > MaxWithin) {
		err = fmt.Errorf("want 1s to 8760h (a year), got %q", text)
	}
	return d, err
}

// Filter returns f, narrowed to the types that s asks for. s may be nil.
func (s *Spec) Filter(f filter.Spec) filter.Spec {
	if s == nil || len(s.Types) == 0 {
		return f
	}
	var types filter.Spec
	for _, t := range s.Types {
		types.Any = append(types.Any, filter.Spec{Exact: map[string]string{"type": t}})
	}
	f.All = append(slices.Clone(f.All), types)
	return f
}

// KeyOf returns the value of the attribute By, or "" if e has none.
func (s *Spec) KeyOf(e *event.Event) string {
	switch s.By {
	case "id":
		return e.ID
	case "source":
		return e.Source
	}
	return e.Get(s.By)
}

// The annotations of a Trigger that joins events.
const (
	annotationPrefix    = "sidestep.dev/join"
	TypesAnnotation     = annotationPrefix + "-types"
	ByAnnotation        = annotationPrefix + "-by"
	WithinAnnotation    = annotationPrefix + "-within"
	OnTimeoutAnnotation = annotationPrefix + "-on-timeout"
)

// Annotations returns the names of all annotations that FromAnnotations reads.
func Annotations() []string {
	return []string{TypesAnnotation, ByAnnotation, WithinAnnotation, OnTimeoutAnnotation}
}

// AnnotationError is the error of one annotation.
type AnnotationError struct {
	Name string
	Err  error
}

func (e *AnnotationError) Error() string { return "annotation " + e.Name + ": " + e.Err.Error() }
func (e *AnnotationError) Unwrap() error { return e.Err }

// ErrOrdered is returned if a join is combined with the ordering PerKey.
var ErrOrdered = errors.New("joined events go on when they are complete, in no order: leave out the join or the ordering PerKey")

// FromAnnotations parses a Trigger's join annotations. It returns nil if there are none. Errors are of type *AnnotationError.
func FromAnnotations(all map[string]string) (*Spec, error) {
	asked := false
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if !strings.HasPrefix(name, annotationPrefix) {
			continue
		}
		if asked = true; !slices.Contains(Annotations(), name) {
			return nil, &AnnotationError{name, fmt.Errorf("is not known: a join has %s", strings.Join(Annotations(), ", "))}
		}
	}
	if !asked {
		return nil, nil
	}
	for _, need := range [...][2]string{{TypesAnnotation, "order.paid, order.packed"}, {ByAnnotation, "orderid"}, {WithinAnnotation, "24h"}} {
		if all[need[0]] == "" {
			return nil, &AnnotationError{need[0], fmt.Errorf("is required for a join, as in %q", need[1])}
		}
	}
	s := &Spec{By: all[ByAnnotation], Continue: all[OnTimeoutAnnotation] == Continue}
	var err error
	if s.Types, err = parseTypes(all[TypesAnnotation]); err != nil {
		return nil, &AnnotationError{TypesAnnotation, err}
	}
	if event.ValidName(s.By) != nil || slices.Contains([]string{"type", "specversion", "datacontenttype", "time"}, s.By) {
		return nil, &AnnotationError{ByAnnotation, fmt.Errorf("want subject, source, id, or an extension in lower-case letters and digits, got %.64q", s.By)}
	}
	if s.Within, err = ParseWithin(all[WithinAnnotation]); err != nil {
		return nil, &AnnotationError{WithinAnnotation, err}
	}
	if v := all[OnTimeoutAnnotation]; v != "" && v != DeadLetter && v != Continue {
		return nil, &AnnotationError{OnTimeoutAnnotation, fmt.Errorf("want %s or %s, got %.64q", DeadLetter, Continue, v)}
	}
	return s, nil
}

func parseTypes(text string) (types []string, err error) {
	for t := range strings.SplitSeq(text, ",") {
		switch t = strings.TrimSpace(t); {
		case t == "" || len(t) > maxText || strings.ContainsAny(t, " \t\n"):
			return nil, fmt.Errorf("want types of up to %d bytes with commas between them, got %.64q", maxText, t)
		case slices.Contains(types, t):
			return nil, fmt.Errorf("names %q twice", t)
		}
		types = append(types, t)
	}
	if len(types) < 2 || len(types) > MaxSlots {
		return nil, fmt.Errorf("want 2 to %d types with commas between them, got %d", MaxSlots, len(types))
	}
	return types, nil
}
