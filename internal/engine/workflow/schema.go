package workflow

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// schema is a compiled JSON Schema.
type schema struct {
	*jsonschema.Schema
	// weight is how many subschemas may apply to one part of the data. A validation cannot be interrupted, so its cost
	// has to be known before.
	weight int
}

// maxSubschemas bounds a schema with its references written out.
const maxSubschemas = 10_000

func (c *compiler) schema(n node) *schema {
	n.only("format", "document", "resource")
	if format := n.get("format"); !strings.HasPrefix(format.text()+":", "json:") {
		format.refuse("write a JSON Schema")
	}
	if resource := n.get("resource"); resource.given {
		resource.refuse("copy the schema into schema.document")
		return nil
	}
	document := n.need("document")
	if !document.given {
		return nil
	}
	s, err := compileSchema(document.data)
	if err != nil {
		document.problem("%s", lastCause(err))
	}
	return s
}

func compileSchema(document any) (*schema, error) {
	w := weigher{root: document}
	weight := w.weigh(document, 0)
	if w.err != nil {
		return nil, w.err
	}
	const name = "urn:schema"
	compiler := jsonschema.NewCompiler()
	compiler.UseLoader(jsonschema.SchemeURLLoader{}) // it loads nothing
	if err := compiler.AddResource(name, document); err != nil {
		return nil, err
	}
	compiled, err := compiler.Compile(name)
	return &schema{compiled, weight}, err
}

// lastCause returns the last line of an error of jsonschema, which is the most specific one.
func lastCause(err error) string {
	text := err.Error()
	return shorten(strings.TrimLeft(text[strings.LastIndexByte(text, '\n')+1:], " -"))
}

type weigher struct {
	root    any
	visited int
	err     error
}

func (w *weigher) weigh(data any, depth int) (weight int) {
	if w.visited++; w.visited > maxSubschemas || depth > maxDepth {
		w.err = errors.New("the schema is too large, or refers to itself")
	}
	if w.err != nil {
		return 0
	}
	items, _ := data.([]any)
	for _, item := range items {
		weight += w.weigh(item, depth+1)
	}
	keywords, isObject := data.(map[string]any)
	for keyword, argument := range keywords {
		text, isText := argument.(string)
		switch properties, _ := argument.(map[string]any); {
		case keyword == "$defs" || keyword == "definitions":
		case keyword == "properties": // one of them applies to each member
			most := 0
			for _, property := range properties {
				most = max(most, w.weigh(property, depth+1))
			}
			weight += most
		case isText && keyword == "$ref" && strings.HasPrefix(text+"/", "#/"):
			weight += w.weigh(follow(w.root, text), depth+1)
		case isText && (keyword == "$ref" || keyword == "$dynamicRef" || keyword == "$recursiveRef" || keyword == "$id" && depth > 0):
			w.err = fmt.Errorf("%s %.60q is not supported: refer within the schema, as in #/$defs/name", keyword, text)
		case isText && keyword == "pattern":
			size, _ := patternSize(text)
			weight += size / 4
		case keyword == "enum":
			e := measure(argument, MaxData)
			weight += e.nodes / 16
		default:
			weight += w.weigh(argument, depth+1)
		}
	}
	if isObject {
		weight++
	}
	return weight
}

var pointerUnescapes = strings.NewReplacer("~1", "/", "~0", "~")

// follow returns the part of a document that a reference such as #/a/b names, or nil.
func follow(document any, reference string) any {
	if unescaped, err := url.PathUnescape(reference); err == nil {
		reference = unescaped
	}
	for _, segment := range strings.Split(reference, "/")[1:] {
		items, _ := document.([]any)
		members, _ := document.(map[string]any)
		document = members[pointerUnescapes.Replace(segment)]
		if i, err := strconv.Atoi(segment); err == nil && i >= 0 && i < len(items) {
			document = items[i]
		}
	}
	return document
}

// validate checks a value against s, which may be nil. what names the value.
func (at *activation) validate(s *schema, v *value, what string) error {
	if s == nil {
		return nil
	}
	if err := at.meter.spend(s.weight*(1+v.size/nodeSize), 0); err != nil {
		return err
	}
	data, _ := decode(encode(v.data)) // jsonschema does not know all of jq's kinds of numbers
	if err := s.Validate(data); err != nil {
		return validationError("the %s does not match its schema: %s", what, lastCause(err))
	}
	return nil
}
