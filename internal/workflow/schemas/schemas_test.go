package schemas

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func compile(text string) *jsonschema.Schema {
	c := jsonschema.NewCompiler()
	return must(must(c, c.AddResource("urn:schema", must(jsonschema.UnmarshalJSON(strings.NewReader(text))))).Compile("urn:schema"))
}

func documents(text []byte) (all []any) {
	for d, node := yaml.NewDecoder(bytes.NewReader(text)), new(yaml.Node); d.Decode(node) == nil; {
		data, _, err := workflow.DataOf(node, 1<<20)
		all = append(all, must(data, err))
	}
	return all
}

func load(document any) (problems manifest.Problems) {
	_, err := manifest.ParseWorkflow("shop", "a", string(must(json.Marshal(document))))
	errors.As(err, &problems)
	return problems
}

// eachObject walks data along the schema s. It calls visit for each pair of an object and a subschema that lists its fields.
func eachObject(s *jsonschema.Schema, data any, visit func(*jsonschema.Schema, map[string]any)) {
	if s == nil {
		return
	}
	for _, also := range append([]*jsonschema.Schema{s.Ref}, s.AllOf...) {
		eachObject(also, data, visit)
	}
	if s.If != nil && s.If.Validate(data) == nil {
		eachObject(s.Then, data, visit)
	} else {
		eachObject(s.Else, data, visit)
	}
	switch data := data.(type) {
	case []any:
		for _, item := range data {
			inner, _ := s.Items.(*jsonschema.Schema)
			eachObject(inner, item, visit)
		}
	case map[string]any:
		if s.Properties != nil {
			visit(s, data)
		}
		for _, key := range slices.Sorted(maps.Keys(data)) {
			inner, listed := s.Properties[key]
			if !listed {
				inner, _ = s.AdditionalProperties.(*jsonschema.Schema)
			}
			eachObject(inner, data[key], visit)
		}
	}
}

// with applies changes to object, calls f, and restores object. A nil value removes the field.
func with(object, changes map[string]any, f func()) {
	before := maps.Clone(object)
	for key, value := range changes {
		if object[key] = value; value == nil {
			delete(object, key)
		}
	}
	f()
	clear(object)
	maps.Copy(object, before)
}

const noField = "sidestep.dev/no-such-field"

// fieldsOfLoader returns the fields that the loader accepts in one object of a document. If the loader's error message does not
// list them, it tries every field that package manifest knows.
func fieldsOfLoader(document any, object map[string]any) (known []string) {
	with(object, map[string]any{noField: 1}, func() {
		if list := regexp.MustCompile(`known are ([^;\n]*)`).FindStringSubmatch(load(document).Error()); list != nil {
			known = regexp.MustCompile(`, | and `).Split(list[1], -1)
		}
	})
	if known != nil {
		return known
	}
	words := map[string]any{}
	for _, file := range must(filepath.Glob("../../../sequence/manifest/*.go")) {
		for _, found := range regexp.MustCompile(`"(\w\w+)": +func\(v value`).FindAllSubmatch(must(os.ReadFile(file)), -1) {
			words[string(found[1])] = 1
		}
	}
	with(object, words, func() {
		for _, p := range load(document) {
			if strings.HasPrefix(p.Message, "unknown field") || strings.HasPrefix(p.Message, "want a string as key") {
				delete(words, p.Field[strings.LastIndex(p.Field, ".")+1:])
			}
		}
	})
	return slices.Collect(maps.Keys(words))
}

func TestTheSchemaOfWorkflowsAgreesWithTheLoader(t *testing.T) {
	t.Parallel()
	schema, used := compile(Workflow), map[*jsonschema.Schema]map[string]any{}
	for _, document := range documents(must(os.ReadFile("testdata/workflow.yaml"))) {
		if problems, err := load(document), schema.Validate(document); problems != nil || err != nil {
			t.Fatal(problems, err)
		}
		eachObject(schema, document, func(s *jsonschema.Schema, object map[string]any) {
			agree := func(field string, value any) {
				with(object, map[string]any{field: value}, func() {
					if problems, err := load(document), schema.Validate(document); (problems == nil) != (err == nil) {
						t.Errorf("%s with %s: %v: the loader says %q, the schema %v", s.Location, field, value, problems, err)
					}
				})
			}
			isTask := strings.HasSuffix(s.Location, "/task") // check every task, not just the first, because each kind has different fields
			if closed := s.AdditionalProperties == false || s.PropertyNames != nil; closed && (used[s] == nil || isTask) {
				agree(noField, 1)
				for _, field := range fieldsOfLoader(document, object) {
					if s.Properties[field] != nil {
						continue
					}
					with(object, map[string]any{field: []any{"a"}}, func() {
						if !regexp.MustCompile(`not supported|not available|is for other flows`).MatchString(load(document).Error()) {
							t.Errorf("%s lacks %s: add it to workflow.json and testdata/workflow.yaml", s.Location, field)
						}
					})
				}
			}
			if used[s] == nil {
				used[s] = map[string]any{}
				for _, field := range s.Required {
					agree(field, nil)
				}
			}
			for field, property := range s.Properties {
				if object[field] != nil && property.Enum != nil {
					for _, value := range append([]any{"no such value"}, property.Enum.Values...) {
						agree(field, value)
					}
				}
			}
			maps.Copy(used[s], object)
		})
	}
	for s, fields := range used {
		for field := range s.Properties {
			if _, has := fields[field]; !has {
				t.Errorf("testdata/workflow.yaml lacks %s of %s", field, s.Location)
			}
		}
	}
}

// The schema is compared with the structs of package testfile, because the loader accepts exactly their fields.
func TestTheSchemaOfTestsAgreesWithTheLoader(t *testing.T) {
	t.Parallel()
	var compare func(schema any, of reflect.Type)
	compare = func(schema any, of reflect.Type) {
		s, _ := schema.(*jsonschema.Schema)
		switch {
		case of.PkgPath() != "" && of.PkgPath() != reflect.TypeFor[testfile.File]().PkgPath(), of == reflect.TypeFor[[]byte]():
		case s == nil:
			t.Errorf("a %v has no schema", of)
		case s.Ref != nil:
			compare(s.Ref, of)
		case of == reflect.TypeFor[testfile.Answers]():
			compare(s.Then, reflect.TypeFor[[]testfile.Answer]())
			compare(s.Else, reflect.TypeFor[testfile.Answer]())
		case of.Kind() == reflect.Pointer:
			compare(s, of.Elem())
		case of.Kind() == reflect.Slice:
			compare(s.Items, of.Elem())
		case of.Kind() == reflect.Map:
			compare(s.AdditionalProperties, of.Elem())
		case of.Kind() == reflect.Struct:
			required, inSchema := map[string]bool{}, map[string]bool{}
			for _, field := range reflect.VisibleFields(of) {
				if name, _, optional := strings.Cut(field.Tag.Get("json"), ","); name != "" && name != "-" {
					required[name] = !optional
					compare(s.Properties[name], field.Type)
				}
			}
			for name := range s.Properties {
				inSchema[name] = slices.Contains(s.Required, name)
			}
			if !maps.Equal(required, inSchema) || s.AdditionalProperties != false {
				t.Errorf("%s has the fields %v, and %v has %v", s.Location, inSchema, of, required)
			}
		}
	}
	compare(compile(Test), reflect.TypeFor[testfile.File]())
}

func TestTheSchemasAcceptAllExamples(t *testing.T) {
	t.Parallel()
	files := map[string][]byte{}
	for _, pattern := range []string{"cli/starter", "workflowtest/testdata/passing", "workflowtest/testdata/manual"} {
		for _, file := range must(filepath.Glob("../../standalone/" + pattern + "/*.yaml")) {
			files[file] = must(os.ReadFile(file))
		}
	}
	for _, page := range must(filepath.Glob("../../../docs/*/*.md")) {
		for _, shown := range regexp.MustCompile("(?ms)^```yaml\n# (\\S+\\.yaml)\n(.*?)^```$").FindAllSubmatch(must(os.ReadFile(page)), -1) {
			files[fmt.Sprintf("%s: %s", page, shown[1])] = shown[2]
		}
	}
	if len(files) < 20 {
		t.Errorf("found only %d examples", len(files))
	}
	ofTests := map[bool]*jsonschema.Schema{true: compile(Test), false: compile(Workflow)}
	for name, text := range files {
		for _, document := range documents(text) {
			if err := ofTests[strings.HasSuffix(name, ".test.yaml")].Validate(document); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}
