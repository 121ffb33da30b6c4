package requests

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

const FormType = "application/x-www-form-urlencoded"

// Form holds the fields of a URL query or a form body, in the order in which they are sent.
type Form struct {
	what      string // name of the form in error messages
	Fields    []FormField
	remaining int // bytes that may still be added
}

type FormField struct{ Name, Text string }

// NewForm returns an empty form with a size limit proportional to data. Forms repeat a parent's name for each nested value (a[x], a[y]),
// so a short input could expand to megabytes in each branch of a run.
func NewForm(data any, what string) *Form {
	e := values.Measure(data, values.MaxData)
	return &Form{what: what, remaining: min(16<<10+8*e.Size(), values.MaxData)}
}

func (f *Form) spend(bytes int) error {
	if f.remaining -= bytes; f.remaining < 0 {
		return faults.LimitError("%s is larger than %d MiB, or its repeated names make it eight times as large as its data", f.what, values.MaxData>>20)
	}
	return nil
}

// formOf converts an object to form fields, skipping nulls. In a flat object, a list becomes a repeated field. If anything is
// nested, all fields use the bracket notation of Stripe, Rails and PHP: items[0][price].
func formOf(data any, what string) (*Form, error) {
	if data == nil {
		return new(Form), nil
	}
	members, isObject := data.(map[string]any)
	if !isObject {
		return nil, faults.ExpressionError("%s is %s, want an object", what, values.KindOf(data))
	}
	f, nested := NewForm(data, what), false
	for _, member := range members {
		nested = nested || values.Object(member) != nil || slices.ContainsFunc(values.Items(member), IsComposite)
	}
	add := f.AddRepeated
	if nested {
		add = f.AddNested
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if err := add(name, members[name]); err != nil {
			return nil, err
		}
	}
	return f, nil
}

func IsComposite(data any) bool {
	switch data.(type) {
	case []any, map[string]any:
		return true
	}
	return false
}

// OneOrMany returns data as a list: a list is unchanged, null is empty, and any other value becomes a single item.
func OneOrMany(data any) []any {
	if list, isList := data.([]any); isList || data == nil {
		return list
	}
	return []any{data}
}

func (f *Form) add(name string, data any) error {
	text, isScalar := values.ScalarText(data)
	if !isScalar {
		return faults.ExpressionError("%s.%s has %s, want a text or a number", f.what, name, values.KindOf(data))
	}
	f.Fields = append(f.Fields, FormField{name, text})
	return f.spend(len(name) + len(text))
}

func (f *Form) AddRepeated(name string, data any) error {
	for _, item := range OneOrMany(data) {
		if err := f.add(name, item); err != nil {
			return err
		}
	}
	return nil
}

func (f *Form) AddNested(name string, data any) error {
	if data != nil && !IsComposite(data) {
		return f.add(name, data)
	}
	if err := f.spend(len(name)); err != nil {
		return err
	}
	for i, item := range values.Items(data) {
		if err := f.AddNested(strings.TrimSuffix(name, "[]")+"["+strconv.Itoa(i)+"]", item); err != nil {
			return err
		}
	}
	for _, key := range slices.Sorted(maps.Keys(values.Object(data))) {
		if err := f.AddNested(name+"["+key+"]", values.Object(data)[key]); err != nil {
			return err
		}
	}
	return nil
}

// Join returns name=text for each field, both escaped, with a separator between them.
func (f *Form) Join(separator string, escape func(string) string) string {
	var joined strings.Builder
	for i, field := range f.Fields {
		if i > 0 {
			joined.WriteString(separator)
		}
		joined.WriteString(escape(field.Name))
		joined.WriteByte('=')
		joined.WriteString(escape(field.Text))
	}
	return joined.String()
}

func Unchanged(text string) string { return text }

// FormEscape returns the escape function for a form of this content type. It sets *failure if the charset lacks a character.
func FormEscape(contentType string, failure *error) func(string) string {
	charset := CharsetOf(contentType)
	if IsUTF8(charset) {
		return url.QueryEscape
	}
	contentType = "text/plain;charset=" + charset[:min(len(charset), 40)] // truncate the charset, because it is parsed again for each field
	return func(text string) string {
		data, err := InCharset(contentType, []byte(text))
		if err != nil {
			*failure = err
		}
		return url.QueryEscape(string(data))
	}
}

// QueryOf returns the fields of an object as the query of a URL.
func QueryOf(data any) (string, error) {
	f, err := formOf(data, "query")
	if err != nil {
		return "", err
	}
	return f.Join("&", url.QueryEscape), nil
}

func AddQuery(u *url.URL, query string) {
	u.RawQuery = strings.Trim(strings.ReplaceAll(u.RawQuery, " ", "%20")+"&"+query, "&")
}

// HeaderOf converts an object to HTTP headers with lower-case names. List items are joined with commas.
func HeaderOf(data any) (map[string]string, error) {
	members, isObject := data.(map[string]any)
	if !isObject && data != nil {
		return nil, faults.ExpressionError("headers is %s, want an object", values.KindOf(data))
	}
	header := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		var texts []string
		for _, item := range OneOrMany(members[name]) {
			text, isScalar := values.ScalarText(item)
			if !isScalar {
				return nil, faults.ExpressionError("headers.%s has %s, want a text or a number", name, values.KindOf(item))
			}
			texts = append(texts, text)
		}
		if texts != nil {
			header[strings.ToLower(name)] = strings.Join(texts, ", ")
		}
	}
	return header, nil
}
