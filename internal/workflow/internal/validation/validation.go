package validation

import (
	"cmp"
	"encoding/json"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/itchyny/gojq"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/regexps"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// We use the jsonschema library to compile schemas and format errors, but not to validate. Its validator cannot be interrupted,
// keeps an error for each invalid item, and can take quadratic time on a list. This file walks the compiled schema within the
// run's CPU limit instead, and stops at the first mismatch. A test checks that both validators agree.

// Check checks data against s, within m's limits. The argument "what" is the data's name in error messages.
func Check(m *meter.Meter, s *jsonschema.Schema, data any, what string) error {
	m.Begin("the check of a schema", meter.BriefSteps)
	defer m.End()
	check := validation{Meter: m}
	switch wrong := check.apply(s, data, nil); {
	case m.Exceeded != nil:
		return m.Exceeded
	case wrong != nil:
		return faults.ValidationError("the %s does not match its schema: %v", what, wrong)
	}
	return nil
}

// mismatch says how data fails a schema, and where.
type mismatch struct {
	kind jsonschema.ErrorKind
	path []string // the innermost segment first
}

func fails(k jsonschema.ErrorKind) *mismatch { return &mismatch{kind: k} }

// stopped returns a dummy validation failure, which is used to abort the validation when a resource limit is exceeded.
func stopped() *mismatch { return fails(&kind.FalseSchema{}) }

func (m *mismatch) within(segment string) *mismatch {
	m.path = append(m.path, segment)
	return m
}

func (m *mismatch) String() string {
	e := jsonschema.ValidationError{ErrorKind: m.kind}
	for _, segment := range slices.Backward(m.path) {
		e.InstanceLocation = append(e.InstanceLocation, faults.Clip(segment))
	}
	return e.Error()
}

// validation is the state of validating one value against a schema.
type validation struct {
	*meter.Meter
	depth int
}

// evaluated has one flag per list item or object member (sorted by name), which is set once a schema keyword has checked it. It
// is nil unless the schema uses unevaluatedItems or unevaluatedProperties.
type evaluated []bool

func (e evaluated) add(i int) {
	if e != nil {
		e[i] = true
	}
}

// apply validates data against s. On success it marks in outer which items or members s has checked. An enclosing schema needs that for
// unevaluatedItems and unevaluatedProperties.
func (v *validation) apply(s *jsonschema.Schema, data any, outer evaluated) *mismatch {
	// Circular references are rejected at load time, but that check skips keys such as "enum" and can miss some. So check here too.
	if v.depth > 4*values.MaxDepth || s.DynamicRef != nil || s.RecursiveRef != nil {
		v.Exceeded = cmp.Or(v.Exceeded, faults.LimitError("the schema refers to itself"))
	}
	if v.Spend(1, 0) != nil {
		return stopped()
	}
	if s.Bool != nil {
		if *s.Bool {
			return nil
		}
		return fails(&kind.FalseSchema{})
	}
	var seen evaluated
	if outer != nil || s.UnevaluatedItems != nil || s.UnevaluatedProperties != nil {
		seen = make(evaluated, len(values.Items(data))+len(values.Object(data)))
		_ = v.Spend(len(seen)/4, 0) // ignore the error: the next call of apply notices an exceeded limit
	}
	v.depth++
	wrong := v.keywords(s, AsJSON(data), seen)
	if v.depth--; wrong == nil {
		for i := range outer {
			outer[i] = outer[i] || seen[i]
		}
	}
	return wrong
}

func (v *validation) keywords(s *jsonschema.Schema, data any, seen evaluated) (wrong *mismatch) {
	if wrong = v.anyType(s, data); wrong != nil {
		return wrong
	}
	if s.Ref != nil {
		if wrong = v.apply(s.Ref, data, seen); wrong != nil || s.DraftVersion < 2019 {
			return wrong
		}
	}
	switch data := data.(type) {
	case map[string]any:
		if wrong = v.object(s, data, seen); wrong == nil {
			wrong = v.members(s, data, seen)
		}
	case []any:
		wrong = v.list(s, data, seen)
	case string:
		wrong = v.text(s, data)
	case json.Number:
		wrong = v.number(s, data)
	}
	if wrong == nil {
		wrong = v.combinations(s, data, seen)
	}
	if wrong == nil {
		wrong = v.unevaluated(s, data, seen)
	}
	return wrong
}

func (v *validation) anyType(s *jsonschema.Schema, data any) *mismatch {
	if s.Types != nil && !hasType(data, *s.Types) {
		return fails(&kind.Type{Got: gojq.TypeOf(data), Want: s.Types.ToStrings()})
	}
	if s.Const != nil && !v.isAmong(data, *s.Const) {
		return fails(&kind.Const{Want: *s.Const})
	}
	if s.Enum != nil && !v.isAmong(data, s.Enum.Values...) {
		return fails(&kind.Enum{Want: s.Enum.Values})
	}
	text, isText := data.(string)
	if s.Format == nil || !isText {
		return nil
	}
	check, price := s.Format.Validate, meter.Cost{Steps: len(text) / 16}
	if s.Format.Name == "regex" { // replace the library's check, which compiles the pattern, with a check that only parses it
		check, price = func(any) error { _, err := regexps.Parse(text); return err }, regexps.ParsingCost(text)
	}
	if price.Bytes > meter.PatternBytes {
		v.Exceeded = cmp.Or(v.Exceeded, faults.LimitError("a regular expression needs more than %d MiB of memory", meter.PatternBytes>>20))
	}
	if v.Spend(price.Steps, 0) != nil {
		return stopped()
	}
	if err := check(text); err != nil {
		return fails(&kind.Format{Got: faults.Clip(text), Want: s.Format.Name, Err: err})
	}
	return nil
}

func hasType(data any, types jsonschema.Types) bool {
	var own jsonschema.Types
	own.Add(gojq.TypeOf(data))
	if number, is := data.(json.Number); is && own&types == 0 && DecimalOf(number).Exponent >= 0 {
		own.Add("integer")
	}
	return own&types != 0
}

func (v *validation) isAmong(data any, values ...any) bool {
	var work equality
	for _, other := range values {
		if work.equal(data, other) {
			_ = v.Spend(work.steps(), 0)
			return true
		}
	}
	_ = v.Spend(work.steps(), 0) // it is safe to count the work after doing it, because the schema's size bounds it
	return false
}

func (v *validation) object(s *jsonschema.Schema, members map[string]any, seen evaluated) *mismatch {
	missing := func(names []string) (lacking []string) {
		_ = v.Spend(len(names)/16, 0)
		for _, name := range names {
			if _, has := members[name]; !has && len(lacking) < maxNamed {
				lacking = append(lacking, name)
			}
		}
		return lacking
	}
	switch lacking := missing(s.Required); {
	case lacking != nil:
		return fails(&kind.Required{Missing: lacking})
	case s.MinProperties != nil && len(members) < *s.MinProperties:
		return fails(&kind.MinProperties{Got: len(members), Want: *s.MinProperties})
	case s.MaxProperties != nil && len(members) > *s.MaxProperties:
		return fails(&kind.MaxProperties{Got: len(members), Want: *s.MaxProperties})
	}
	depends := func(name string, on any) *mismatch {
		if _, has := members[name]; !has {
			return nil
		}
		if schema, is := on.(*jsonschema.Schema); is {
			return v.apply(schema, members, seen)
		}
		names, _ := on.([]string)
		if lacking := missing(names); lacking != nil {
			return fails(&kind.DependentRequired{Prop: name, Missing: lacking})
		}
		return nil
	}
	_ = v.Spend((len(s.Dependencies) + len(s.DependentRequired) + len(s.DependentSchemas)), 0)
	return cmp.Or(eachEntry(s.Dependencies, depends), eachEntry(s.DependentRequired, depends), eachEntry(s.DependentSchemas, depends))
}

// maxNamed is the maximum number of missing or unexpected members that an error message lists.
const maxNamed = 16

func eachEntry[V any](entries map[string]V, check func(string, any) *mismatch) *mismatch {
	if len(entries) == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if wrong := check(name, entries[name]); wrong != nil {
			return wrong
		}
	}
	return nil
}

// names returns the names of members in order, so that the same data always gets the same message.
func (v *validation) names(members map[string]any) []string {
	if v.Spend(len(members), 0) != nil {
		return nil
	}
	names := slices.AppendSeq(make([]string, 0, len(members)), maps.Keys(members))
	slices.Sort(names)
	return names
}

func (v *validation) members(s *jsonschema.Schema, members map[string]any, seen evaluated) *mismatch {
	if s.Properties == nil && s.PatternProperties == nil && s.AdditionalProperties == nil && s.PropertyNames == nil {
		return nil
	}
	var surplus []string
	var schemas []*jsonschema.Schema
	for i, name := range v.names(members) {
		if v.Spend(len(name)/128, 0) != nil {
			return stopped()
		}
		if s.PropertyNames != nil && v.apply(s.PropertyNames, name, nil) != nil {
			return fails(&kind.PropertyNames{Property: faults.Clip(name)})
		}
		if schemas = schemas[:0]; s.Properties[name] != nil {
			schemas = append(schemas, s.Properties[name])
		}
		for pattern, schema := range s.PatternProperties {
			if v.matches(pattern, name) {
				schemas = append(schemas, schema)
			}
		}
		if other, is := s.AdditionalProperties.(*jsonschema.Schema); is && len(schemas) == 0 {
			schemas = append(schemas, other)
		}
		if len(schemas) == 0 && s.AdditionalProperties == false && len(surplus) < maxNamed {
			surplus = append(surplus, faults.Clip(name))
		}
		slices.SortFunc(schemas, func(a, b *jsonschema.Schema) int { return strings.Compare(b.Location, a.Location) }) // sort for a stable error message, because the patterns come from a map
		if len(schemas) > 0 || s.AdditionalProperties != nil {
			seen.add(i)
		}
		for _, schema := range schemas {
			if wrong := v.apply(schema, members[name], nil); wrong != nil {
				return wrong.within(name)
			}
		}
	}
	if surplus != nil {
		return fails(&kind.AdditionalProperties{Properties: surplus})
	}
	return nil
}

func (v *validation) list(s *jsonschema.Schema, items []any, seen evaluated) *mismatch {
	switch {
	case s.MinItems != nil && len(items) < *s.MinItems:
		return fails(&kind.MinItems{Got: len(items), Want: *s.MinItems})
	case s.MaxItems != nil && len(items) > *s.MaxItems:
		return fails(&kind.MaxItems{Got: len(items), Want: *s.MaxItems})
	}
	first, rest := s.PrefixItems, s.Items2020
	switch older := s.Items.(type) {
	case *jsonschema.Schema:
		rest = older
	case []*jsonschema.Schema:
		first = older
		rest, _ = s.AdditionalItems.(*jsonschema.Schema)
	}
	for i, item := range items {
		schema := rest
		if i < len(first) {
			schema = first[i]
		}
		if schema == nil {
			if s.AdditionalItems == false {
				return fails(&kind.AdditionalItems{Count: len(items) - i})
			}
			for ; s.AdditionalItems == true && i < len(seen); i++ {
				seen[i] = true
			}
			break
		}
		if wrong := v.apply(schema, item, nil); wrong != nil {
			return wrong.within(strconv.Itoa(i))
		}
		seen.add(i)
	}
	if s.UniqueItems {
		if pair, found := duplicates(items, v.Meter); found {
			return fails(&kind.UniqueItems{Duplicates: pair})
		}
	}
	if s.Contains != nil {
		return v.contains(s, items, seen)
	}
	return nil
}

func (v *validation) contains(s *jsonschema.Schema, items []any, seen evaluated) *mismatch {
	var matching []int
	for i := 0; i < len(items) && v.Exceeded == nil; i++ {
		if v.apply(s.Contains, items[i], nil) == nil {
			if matching = append(matching, i); s.DraftVersion >= 2020 {
				seen.add(i)
			}
		}
	}
	switch {
	case s.MinContains == nil && matching == nil:
		return fails(&kind.Contains{})
	case s.MinContains != nil && len(matching) < *s.MinContains:
		return fails(&kind.MinContains{Got: matching, Want: *s.MinContains})
	case s.MaxContains != nil && len(matching) > *s.MaxContains:
		return fails(&kind.MaxContains{Got: matching, Want: *s.MaxContains})
	}
	return nil
}

func (v *validation) text(s *jsonschema.Schema, text string) *mismatch {
	if s.MinLength != nil || s.MaxLength != nil {
		_ = v.Spend(len(text)/128, 0)
		switch length := utf8.RuneCountInString(text); {
		case s.MinLength != nil && length < *s.MinLength:
			return fails(&kind.MinLength{Got: length, Want: *s.MinLength})
		case s.MaxLength != nil && length > *s.MaxLength:
			return fails(&kind.MaxLength{Got: length, Want: *s.MaxLength})
		}
	}
	if s.Pattern != nil && !v.matches(s.Pattern, text) {
		return fails(&kind.Pattern{Got: faults.Clip(text), Want: s.Pattern.String()})
	}
	return nil
}

func (v *validation) matches(r jsonschema.Regexp, text string) bool {
	p, _ := r.(*regexps.Compiled) // compilePattern returns no other type
	return p.Matches(text, v.Meter)
}

func (v *validation) number(s *jsonschema.Schema, number json.Number) *mismatch {
	if cmp.Or(s.Minimum, s.Maximum, s.ExclusiveMinimum, s.ExclusiveMaximum, s.MultipleOf) == nil {
		return nil
	}
	n, _ := new(big.Rat).SetString(string(number))
	// Arithmetic on long numbers is slow, so count each operand's length against the CPU limit.
	for _, operand := range [...]*big.Rat{n, s.Minimum, s.Maximum, s.ExclusiveMinimum, s.ExclusiveMaximum, s.MultipleOf} {
		if operand != nil && v.Spend((operand.Num().BitLen()+operand.Denom().BitLen())/512, 0) != nil {
			return stopped()
		}
	}
	switch {
	case s.Minimum != nil && n.Cmp(s.Minimum) < 0:
		return fails(&kind.Minimum{Got: n, Want: s.Minimum})
	case s.Maximum != nil && n.Cmp(s.Maximum) > 0:
		return fails(&kind.Maximum{Got: n, Want: s.Maximum})
	case s.ExclusiveMinimum != nil && n.Cmp(s.ExclusiveMinimum) <= 0:
		return fails(&kind.ExclusiveMinimum{Got: n, Want: s.ExclusiveMinimum})
	case s.ExclusiveMaximum != nil && n.Cmp(s.ExclusiveMaximum) >= 0:
		return fails(&kind.ExclusiveMaximum{Got: n, Want: s.ExclusiveMaximum})
	case s.MultipleOf != nil && !new(big.Rat).Quo(n, s.MultipleOf).IsInt():
		return fails(&kind.MultipleOf{Got: n, Want: s.MultipleOf})
	}
	return nil
}

// combinations checks the keywords "not", "allOf", "anyOf", "oneOf" and "if". When no alternative matches, it returns the last
// alternative's mismatch.
func (v *validation) combinations(s *jsonschema.Schema, data any, seen evaluated) (wrong *mismatch) {
	if s.Not != nil && v.apply(s.Not, data, nil) == nil {
		return fails(&kind.Not{})
	}
	for _, part := range s.AllOf {
		if wrong = v.apply(part, data, seen); wrong != nil {
			return wrong
		}
	}
	matched := false
	for _, alternative := range s.AnyOf {
		wrong = v.apply(alternative, data, seen)
		if matched = matched || wrong == nil; matched && seen == nil {
			break
		}
	}
	if wrong != nil && !matched {
		return wrong
	}
	only := -1
	for i, alternative := range s.OneOf {
		if wrong = v.apply(alternative, data, seen); wrong == nil && only >= 0 {
			return fails(&kind.OneOf{Subschemas: []int{only, i}})
		} else if wrong == nil {
			only = i
		}
	}
	if len(s.OneOf) > 0 && only < 0 {
		return wrong
	}
	if s.If == nil {
		return nil
	}
	branch := s.Else
	if v.apply(s.If, data, seen) == nil {
		branch = s.Then
	}
	if branch == nil {
		return nil
	}
	return v.apply(branch, data, seen)
}

func (v *validation) unevaluated(s *jsonschema.Schema, data any, seen evaluated) *mismatch {
	if members := values.Object(data); s.UnevaluatedProperties != nil {
		for i, name := range v.names(members) {
			if seen[i] {
				continue
			}
			if wrong := v.apply(s.UnevaluatedProperties, members[name], nil); wrong != nil {
				return wrong.within(name)
			}
			seen[i] = true
		}
	}
	if s.UnevaluatedItems != nil {
		for i, item := range values.Items(data) {
			if seen[i] {
				continue
			}
			if wrong := v.apply(s.UnevaluatedItems, item, nil); wrong != nil {
				return wrong.within(strconv.Itoa(i))
			}
			seen[i] = true
		}
	}
	return nil
}
