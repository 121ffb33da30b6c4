package workflow

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

const formType = "application/x-www-form-urlencoded"

// form holds the fields of a URL query or a form body, in the order in which they are sent.
type form struct {
	what      string // name of the form in error messages
	fields    []formField
	remaining int // bytes that may still be added
}

type formField struct{ name, text string }

// newForm returns an empty form with a size limit proportional to data. Forms repeat a parent's name for each nested value (a[x], a[y]),
// so a short input could expand to megabytes in each branch of a run.
func newForm(data any, what string) *form {
	e := measure(data, MaxData)
	return &form{what: what, remaining: min(16<<10+8*e.size(), MaxData)}
}

func (f *form) spend(bytes int) error {
	if f.remaining -= bytes; f.remaining < 0 {
		return LimitError("%s is larger than %d MiB, or its repeated names make it eight times as large as its data", f.what, MaxData>>20)
	}
	return nil
}

// formOf converts an object to form fields, skipping nulls. In a flat object, a list becomes a repeated field. If anything is
// nested, all fields use the bracket notation of Stripe, Rails and PHP: items[0][price].
func formOf(data any, what string) (*form, error) {
	if data == nil {
		return new(form), nil
	}
	members, isObject := data.(map[string]any)
	if !isObject {
		return nil, expressionError("%s is %s, want an object", what, kindOf(data))
	}
	f, nested := newForm(data, what), false
	for _, member := range members {
		nested = nested || object(member) != nil || slices.ContainsFunc(items(member), isComposite)
	}
	add := f.addRepeated
	if nested {
		add = f.addNested
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if err := add(name, members[name]); err != nil {
			return nil, err
		}
	}
	return f, nil
}

func isComposite(data any) bool {
	switch data.(type) {
	case []any, map[string]any:
		return true
	}
	return false
}

// oneOrMany returns data as a list: a list is unchanged, null is empty, and any other value becomes a single item.
func oneOrMany(data any) []any {
	if list, isList := data.([]any); isList || data == nil {
		return list
	}
	return []any{data}
}

func (f *form) add(name string, data any) error {
	text, isScalar := scalarText(data)
	if !isScalar {
		return expressionError("%s.%s has %s, want a text or a number", f.what, name, kindOf(data))
	}
	f.fields = append(f.fields, formField{name, text})
	return f.spend(len(name) + len(text))
}

func (f *form) addRepeated(name string, data any) error {
	for _, item := range oneOrMany(data) {
		if err := f.add(name, item); err != nil {
			return err
		}
	}
	return nil
}

func (f *form) addNested(name string, data any) error {
	if data != nil && !isComposite(data) {
		return f.add(name, data)
	}
	if err := f.spend(len(name)); err != nil {
		return err
	}
	for i, item := range items(data) {
		if err := f.addNested(strings.TrimSuffix(name, "[]")+"["+strconv.Itoa(i)+"]", item); err != nil {
			return err
		}
	}
	for _, key := range slices.Sorted(maps.Keys(object(data))) {
		if err := f.addNested(name+"["+key+"]", object(data)[key]); err != nil {
			return err
		}
	}
	return nil
}

// join returns name=text for each field, both escaped, with a separator between them.
func (f *form) join(separator string, escape func(string) string) string {
	var joined strings.Builder
	for i, field := range f.fields {
		if i > 0 {
			joined.WriteString(separator)
		}
		joined.WriteString(escape(field.name))
		joined.WriteByte('=')
		joined.WriteString(escape(field.text))
	}
	return joined.String()
}

func unchanged(text string) string { return text }

// formEscape returns the escape function for a form of this content type. It sets *failure if the charset lacks a character.
func formEscape(contentType string, failure *error) func(string) string {
	charset := charsetOf(contentType)
	if isUTF8(charset) {
		return url.QueryEscape
	}
	contentType = "text/plain;charset=" + charset[:min(len(charset), 40)] // truncate the charset, because it is parsed again for each field
	return func(text string) string {
		data, err := inCharset(contentType, []byte(text))
		if err != nil {
			*failure = err
		}
		return url.QueryEscape(string(data))
	}
}

// queryOf returns the fields of an object as the query of a URL.
func queryOf(data any) (string, error) {
	f, err := formOf(data, "query")
	if err != nil {
		return "", err
	}
	return f.join("&", url.QueryEscape), nil
}

func addQuery(u *url.URL, query string) {
	u.RawQuery = strings.Trim(strings.ReplaceAll(u.RawQuery, " ", "%20")+"&"+query, "&")
}

// headerOf converts an object to HTTP headers with lower-case names. List items are joined with commas.
func headerOf(data any) (map[string]string, error) {
	members, isObject := data.(map[string]any)
	if !isObject && data != nil {
		return nil, expressionError("headers is %s, want an object", kindOf(data))
	}
	header := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		var texts []string
		for _, item := range oneOrMany(members[name]) {
			text, isScalar := scalarText(item)
			if !isScalar {
				return nil, expressionError("headers.%s has %s, want a text or a number", name, kindOf(item))
			}
			texts = append(texts, text)
		}
		if texts != nil {
			header[strings.ToLower(name)] = strings.Join(texts, ", ")
		}
	}
	return header, nil
}
