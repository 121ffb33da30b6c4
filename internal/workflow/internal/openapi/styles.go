package openapi

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// style describes how a parameter or form field is serialized.
type style struct {
	name          string // OpenAPI 3 style name
	delimiter     string // separates the items of a list or object if explode is false
	explode       bool
	allowReserved bool
}

var (
	// stylesIn lists the styles allowed for each parameter location. The first is the default.
	stylesIn = map[string][]string{
		"path": {"simple", "label", "matrix"}, "query": {"form", "spaceDelimited", "pipeDelimited", "deepObject"},
		"header": {"simple"}, "cookie": {"form"}, "formData": {"form"},
	}
	styleDelimiters   = map[string]string{"spaceDelimited": " ", "pipeDelimited": "|"}
	collectionFormats = map[string]string{"csv": ",", "ssv": " ", "tsv": "\t", "pipes": "|", "multi": ","}
)

// styleOf returns the style of p, and checks that data can be serialized in that style.
func (d *Document) styleOf(p parameter, data any) (style, error) {
	known := stylesIn[p.in]
	if known == nil {
		return style{}, faults.ConfigurationError("the parameter %s is in %q, which is not supported", p.name, p.in)
	}
	if d.isVersion2() {
		format := cmp.Or(values.TextOf(p.fields["collectionFormat"]), "csv")
		s := style{name: known[0], delimiter: collectionFormats[format], explode: format == "multi"}
		switch {
		case values.Object(data) != nil:
			return s, faults.ValidationError("the parameter %s is an object, which OpenAPI 2.0 has only as a body", p.name)
		case requests.IsComposite(data) && (s.delimiter == "" || s.explode && s.name != "form"):
			return s, faults.ConfigurationError("the collectionFormat %.40q of the parameter %s is not supported in the %s", format, p.name, p.in)
		}
		return s, nil
	}
	s := style{name: cmp.Or(values.TextOf(p.fields["style"]), known[0]), allowReserved: p.in == "query" && p.fields["allowReserved"] == true}
	// OpenAPI documents often mix up the styles "form" and "simple". They mean the same for a scalar, so use the default for where the
	// parameter goes (query, path and so on).
	if !requests.IsComposite(data) && (s.name == "form" || s.name == "simple") {
		s.name = known[0]
	}
	if !slices.Contains(known, s.name) {
		return s, faults.ConfigurationError("the style %.40q of the parameter %s is not supported in the %s", s.name, p.name, p.in)
	}
	s.delimiter = cmp.Or(styleDelimiters[s.name], ",")
	s.explode = p.fields["explode"] == true || p.fields["explode"] == nil && s.name == "form"
	return s, nil
}

// write serializes data in style s and adds it to the form. It applies escape to all names and values.
func (s style) write(to *requests.Form, name string, data any, escape func(string) string) error {
	first := len(to.Fields)
	if err := s.spread(to, name, data); err != nil {
		return err
	}
	own, joins := to.Fields[first:], requests.IsComposite(data) && !s.explode && s.name != "deepObject"
	var texts []string
	for i, f := range own {
		// The server would split an item that contains the delimiter. Commas are safe: we send "%2C" inside items and "," between them.
		if joins && s.delimiter != "," && strings.Contains(f.Text, s.delimiter) {
			return faults.ValidationError("an item of the parameter %s has %q in it, which separates its items", name, s.delimiter)
		}
		if own[i] = (requests.FormField{Name: escape(f.Name), Text: escape(f.Text)}); s.allowReserved {
			own[i].Text = reservedUnescapes.Replace(own[i].Text)
		}
		if joins && values.Object(data) != nil {
			texts = append(texts, own[i].Name)
		}
		if joins {
			texts = append(texts, own[i].Text)
		}
	}
	if joins {
		delimiter := s.delimiter
		if delimiter != "," {
			delimiter = escape(delimiter)
		}
		to.Fields = append(to.Fields[:first], requests.FormField{Name: escape(name), Text: strings.Join(texts, delimiter)})
	}
	return nil
}

// reservedUnescapes undoes the escaping of reserved characters, for parameters with allowReserved. It leaves & + # [ ] escaped,
// because they would change how the query is parsed.
var reservedUnescapes = strings.NewReplacer(
	"%3A", ":", "%2F", "/", "%3F", "?", "%40", "@", "%21", "!", "%24", "$", "%27", "'", "%28", "(", "%29", ")", "%2A", "*", "%2C", ",",
	"%3B", ";", "%3D", "=",
)

// spread adds one field for each item or member of a value.
func (s style) spread(to *requests.Form, name string, data any) error {
	members := values.Object(data)
	switch {
	case s.name == "deepObject":
		return to.AddNested(name, data)
	case slices.ContainsFunc(values.Items(data), requests.IsComposite), slices.ContainsFunc(slices.Collect(maps.Values(members)), requests.IsComposite):
		return faults.ConfigurationError("the parameter %s has a list or an object within another, which is not supported in the style %s", name, s.name)
	case members == nil:
		return to.AddRepeated(name, data)
	}
	for _, key := range slices.Sorted(maps.Keys(members)) {
		if err := to.AddRepeated(key, members[key]); err != nil {
			return err
		}
	}
	return nil
}

// text serializes a path or header parameter, following the RFC 6570 expansions {name}, {.name} and {;name}.
func (s style) text(name string, data any, escape func(string) string) (string, error) {
	f := requests.NewForm(data, "parameters")
	if err := s.write(f, name, data, escape); err != nil {
		return "", err
	}
	texts := make([]string, len(f.Fields))
	for i, field := range f.Fields {
		switch {
		case s.name == "matrix" && field.Text == "":
			texts[i] = field.Name
		case s.name == "matrix", s.explode && values.Object(data) != nil:
			texts[i] = field.Name + "=" + field.Text
		default:
			texts[i] = field.Text
		}
	}
	prefix := map[string]string{"label": ".", "matrix": ";"}[s.name]
	return prefix + strings.Join(texts, cmp.Or(prefix, ",")), nil
}

// inMediaType serializes a parameter that declares a media type instead of a style.
func inMediaType(name, contentType string, data any) (string, error) {
	if requests.IsJSON(contentType) {
		text, err := values.EncodeWhole(data, "the parameter "+name)
		return string(text), err
	}
	text, isScalar := values.ScalarText(data)
	if !isScalar {
		return "", faults.ConfigurationError("the parameter %s is %s, which is not supported for %.60s: give it as a text", name, values.KindOf(data), contentType)
	}
	return text, nil
}
