package filter

import (
	"fmt"
	"net/url"
	"strings"

	cesql "github.com/cloudevents/sdk-go/sql/v2"
	"github.com/cloudevents/sdk-go/sql/v2/parser"
	cloudevents "github.com/cloudevents/sdk-go/v2"
	"github.com/cloudevents/sdk-go/v2/types"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// sqlEvent is the event type that the CESQL library evaluates expressions against.
type sqlEvent = cloudevents.Event

// query is an expression in CloudEvents SQL.
type query struct {
	expression cesql.Expression
	keys       *ReplyKeys // nil unless the expression mentions KN_VERIFY_CORRELATION_ID
	longest    int        // maximum attribute length for which evaluation stays within maxWork
}

func parseSQL(text string, keys *ReplyKeys) (q *query, err error) {
	// The parser may panic on a user's malformed expression.
	defer func() {
		if recover() != nil {
			err = fmt.Errorf("%.200q is no expression in CloudEvents SQL", text)
		}
	}()
	var expression cesql.Expression
	tree, err := syntaxTree(text)
	if err == nil {
		expression, err = parser.Parse(text)
	}
	if err != nil {
		return nil, fmt.Errorf("%.200q is no expression in CloudEvents SQL: %.300v", text, err)
	}
	longest, err := longestFor(tree)
	if err != nil {
		return nil, fmt.Errorf("cesql: %w", err)
	}
	if !strings.Contains(strings.ToUpper(text), verifyFunction) {
		keys = nil // this expression needs no keys, and passing them would cost an allocation per event
	}
	return &query{expression, keys, longest}, nil
}

// match reports whether the expression is true. Errors and non-boolean results count as false.
func (q *query) match(s *subject) (matches bool) {
	defer func() {
		if recover() != nil {
			matches = false
		}
	}()
	if longestAttribute(s.Event) > q.longest {
		return false
	}
	if s.sql == nil {
		s.sql = toSQL(s.Event)
	}
	e := *s.sql
	if q.keys != nil {
		e.Context = keyedContext{e.Context, q.keys}
	}
	value, err := q.expression.Evaluate(e)
	if err != nil {
		return false
	}
	matches, _ = value.(bool)
	return matches
}

// toSQL converts e's attributes to the CESQL library's event type.
func toSQL(e *event.Event) *sqlEvent {
	c := &cloudevents.EventContextV1{ID: e.ID, Type: e.Type, Extensions: make(map[string]any, len(e.Attributes))}
	if u, err := url.Parse(e.Source); err == nil {
		c.Source = types.URIRef{URL: *u}
	}
	if e.DataContentType != "" {
		c.DataContentType = &e.DataContentType
	}
	for i := range e.Attributes {
		if a := &e.Attributes[i]; !setStandard(c, a) {
			c.Extensions[a.Name] = a.Value
		}
	}
	return &cloudevents.Event{Context: c}
}

// setStandard stores the attribute in its dedicated field of c. It returns false if there is no such field.
func setStandard(c *cloudevents.EventContextV1, a *event.Attribute) bool {
	switch a.Name {
	case "subject":
		c.Subject = &a.Value
	case "time":
		if t, err := types.ParseTime(a.Value); err == nil {
			c.Time = &types.Timestamp{Time: t}
		}
	case "dataschema", "schemaurl":
		c.DataSchema = types.ParseURI(a.Value)
	default:
		return false
	}
	return true
}
