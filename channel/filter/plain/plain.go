// Package plain implements simple conditions on event attributes, which suffice for most filters. They need no expression
// language, so a sidecar can check them too.
package plain

import (
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Limits on the conditions of one filter, which must fit in an HTTP header.
const (
	MaxConditions = 16
	MaxBytes      = 1 << 10 // total size of all names and values
)

// Kind says how a value is compared.
type Kind uint8

// The kinds of conditions.
const (
	Exact   Kind = iota // the attribute equals Condition.Value
	Prefix              // the attribute begins with Condition.Value
	Suffix              // the attribute ends with Condition.Value
	Present             // the event has the attribute
	Kinds               // the number of kinds
)

// Condition is a test on the value of one event attribute.
type Condition struct {
	Name  string
	Kind  Kind
	Value string
	// Not negates the condition.
	Not bool
}

// Holds reports whether c holds for e.
func (c *Condition) Holds(e *event.Event) bool { return c.holds(Attribute(e, c.Name)) != c.Not }

func (c *Condition) holds(value string) bool {
	switch c.Kind {
	case Exact:
		return value == c.Value
	case Prefix:
		return strings.HasPrefix(value, c.Value)
	case Suffix:
		return strings.HasSuffix(value, c.Value)
	default:
		return value != ""
	}
}

// All reports whether all conditions hold for e.
func All(conditions []Condition, e *event.Event) bool {
	for i := range conditions {
		if !conditions[i].Holds(e) {
			return false
		}
	}
	return true
}

// Attribute returns the value of an attribute, "" if the event does not have it.
func Attribute(e *event.Event, name string) string {
	switch name {
	case "specversion":
		return e.SpecVersion
	case "id":
		return e.ID
	case "source":
		return e.Source
	case "type":
		return e.Type
	case "datacontenttype":
		return e.DataContentType
	case "datamediatype":
		media, _, _ := strings.Cut(e.DataContentType, ";")
		return strings.TrimSpace(media)
	case "dataschema", "schemaurl": // the same attribute, as named in CloudEvents 1.0 and 0.3
		if v := e.Get("dataschema"); v != "" {
			return v
		}
		return e.Get("schemaurl")
	}
	return e.Get(name)
}
