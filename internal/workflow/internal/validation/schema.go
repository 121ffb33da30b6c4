package validation

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/regexps"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// maxSubschemas limits the size of a schema with its references expanded.
const maxSubschemas = 10_000

// Compiler compiles the schemas of one definition. The zero value is ready for use.
type Compiler struct {
	patterns map[string]*regexps.Compiled // keyed by source
}

// Compile compiles a JSON Schema, and counts the work against l's limits.
func (c *Compiler) Compile(l *meter.Loading, document any) (*jsonschema.Schema, error) {
	references := referenceCheck{root: document}
	references.walk(document, 0)
	l.Spend(meter.Cost{Steps: references.visited})
	if references.err != nil {
		return nil, references.err
	}
	var size schemaSize
	// Estimate the cost of compiling. Values under "enum" and "examples" are normally plain data, not subschemas. But an unusual $ref (one
	// that points outside "$defs" and "definitions") could use them as subschemas. If there is one, estimate again and include them.
	if size.add(document, "", "", 0); size.strays > 0 {
		size = schemaSize{all: true}
		size.add(document, "", "", 0)
	}
	if size.parts > maxSchemaParts {
		return nil, errors.New("the schema is too large")
	}
	l.Spend(size.cost())

	const name = "urn:schema"
	// The compiled schema may retain the closure below. Clear the variables that it captures, so that c and l can be garbage collected.
	defer func() { c, l = nil, nil }()
	compiler := jsonschema.NewCompiler()
	compiler.UseLoader(jsonschema.SchemeURLLoader{}) // an empty loader disables external references
	compiler.UseRegexpEngine(func(text string) (jsonschema.Regexp, error) { return c.compilePattern(l, text) })
	if err := compiler.AddResource(name, document); err != nil {
		return nil, err
	}
	return compiler.Compile(name)
}

// compilePattern compiles a regular expression in a schema, and caches it for the whole definition.
func (c *Compiler) compilePattern(l *meter.Loading, text string) (jsonschema.Regexp, error) {
	if known := c.patterns[text]; known != nil {
		return known, nil
	}
	compiled, err := regexps.Compile(l, text)
	if err != nil {
		return nil, err
	}
	if c.patterns == nil {
		c.patterns = map[string]*regexps.Compiled{}
	}
	c.patterns[text] = compiled
	return c.patterns[text], nil
}

// LastCause returns the message of the most specific cause of a jsonschema error, without formatting all the other causes.
func LastCause(err error) string {
	var invalid *jsonschema.SchemaValidationError
	var cause *jsonschema.ValidationError
	if errors.As(err, &invalid) && errors.As(invalid.Err, &cause) {
		cause = lastLeaf(cause)
		if format, is := cause.ErrorKind.(*kind.Format); is {
			format.Got = faults.Clip(fmt.Sprint(format.Got))
		}
		err = cause
	}
	return faults.Shorten(err.Error())
}

// lastLeaf returns the cause whose location sorts last, because the library lists causes in random map order.
func lastLeaf(e *jsonschema.ValidationError) *jsonschema.ValidationError {
	last := e
	for i, cause := range e.Causes {
		if leaf := lastLeaf(cause); i == 0 || slices.Compare(leaf.InstanceLocation, last.InstanceLocation) >= 0 {
			last = leaf
		}
	}
	return last
}

// maxSchemaParts limits the number of JSON values in a schema, not counting plain data such as enum values. The jsonschema library checks
// every value and keeps several errors for each invalid one, so this bounds its work and memory.
const maxSchemaParts = 2 * maxSubschemas

// schemaSize estimates the cost of compiling a schema in advance, because the jsonschema library cannot be interrupted.
type schemaSize struct {
	all bool // if set, values inside "enum" and "examples" are counted too

	parts      int // number of values that could be subschemas
	subschemas int
	paths      int // total length of the subschemas' JSON pointers, in bytes
	strays     int // $refs that point outside $defs and definitions; each makes the library copy its tables
	steps      int // estimated CPU cost of parsing numbers and of checking that list items are unique
	bytes      int // memory for parsed numbers
}

// add adds data, a value within the schema, to the estimate. keyword is its key, parent is the enclosing key, and path is the length of its
// path. The result is the CPU cost of one comparison with data, which the library makes when it checks a list for duplicates.
func (s *schemaSize) add(data any, keyword, parent string, path int) (comparing int) {
	s.parts++
	switch v := data.(type) {
	case json.Number: // charge by the digit, because the library converts the number to a big.Rat for each comparison
		digits := len(v) + abs(DecimalOf(v).Exponent)
		s.steps, s.bytes = s.steps+digits, s.bytes+digits
		return 10 + digits/4
	case string:
		if keyword == "$ref" && !usualReference.MatchString(v) {
			s.strays++
		}
		return len(v) / 1024
	case bool:
		s.subschemas, s.paths = s.subschemas+1, s.paths+path
	case map[string]any:
		s.subschemas, s.paths = s.subschemas+1, s.paths+path
		for name, member := range v {
			comparing += 1 + s.add(member, name, keyword, path+1+len(name))
		}
	case []any:
		before, containers := *s, 0
		for _, item := range v {
			if comparing += 1 + s.add(item, "", keyword, path+4); values.IsContainer(item) {
				containers++
			}
		}
		// Add the cost of the jsonschema library's check for duplicates. In a short list, it compares all pairs of items. In a long list,
		// it compares only items with equal hashes, which at worst means all the nested lists and objects.
		const short = 20
		if len(v) <= short {
			containers = len(v)
		}
		isName := parent == "dependencies" || parent == "dependentRequired"
		if isName || !slices.Contains(schemaLists, keyword) {
			s.steps += (1 + containers/2) * comparing
		}
		if (keyword == "enum" || keyword == "examples") && !isName && !s.all {
			s.parts, s.subschemas, s.paths = before.parts, before.subschemas, before.paths
		}
	}
	return comparing
}

var (
	schemaLists    = []string{"allOf", "anyOf", "oneOf", "prefixItems", "items", "examples"}
	usualReference = regexp.MustCompile(`^#/(\$defs|definitions)/[^/%]*$`)
)

func abs(n int) int { return max(n, -n) }

// cost returns the estimate. It has quadratic terms because the library does a linear search for each subschema.
func (s *schemaSize) cost() meter.Cost {
	return meter.Cost{
		Steps: s.steps + 100*s.subschemas + s.paths + s.subschemas*s.subschemas/16 + s.strays*s.subschemas,
		Bytes: s.bytes + 1024*s.subschemas + 4*s.paths,
	}
}

// referenceCheck rejects external and circular references in a schema.
type referenceCheck struct {
	root    any
	visited int
	err     error
}

func (r *referenceCheck) walk(data any, depth int) {
	if r.visited++; r.visited > maxSubschemas || depth > values.MaxDepth {
		r.err = errors.New("the schema is too large, or refers to itself")
	}
	if r.err != nil {
		return
	}
	for _, item := range values.Items(data) {
		r.walk(item, depth+1)
	}
	for _, keyword := range slices.Sorted(maps.Keys(values.Object(data))) {
		argument := values.Object(data)[keyword]
		switch text, isText := argument.(string); {
		case r.err != nil:
			return
		case keyword == "$defs" || keyword == "definitions" || keyword == "enum" || isText && keyword == "pattern":
		case keyword == "properties":
			for _, name := range slices.Sorted(maps.Keys(values.Object(argument))) {
				r.walk(values.Object(argument)[name], depth+1)
			}
		case isText && keyword == "$ref" && strings.HasPrefix(text+"/", "#/"):
			r.visited += len(text) / 1024
			r.walk(values.Follow(r.root, text), depth+1)
		case isText && (keyword == "$ref" || keyword == "$dynamicRef" || keyword == "$recursiveRef" || keyword == "$id" && depth > 0):
			r.err = fmt.Errorf("%s %.60q is not supported: refer within the schema, as in #/$defs/name", keyword, text)
		default:
			r.walk(argument, depth+1)
		}
	}
}
