package openapi

import (
	"cmp"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// These limits are needed because, with $ref, a short document can repeat a large part any number of times.
const (
	maxReferences   = 16 // length of a chain of $refs
	searchedSchemas = 64 // maximum number of schemas to search for one property
	maxParameters   = 4096
	maxName         = 1024 // maximum length of a name, media type or $ref, in bytes
)

// references follows the $refs of a Document for one request. Only the parts that the request needs are followed, so a mistake
// elsewhere in the document does no harm.
type references struct {
	within  map[string]any
	targets map[string]any
}

func (r *references) target(reference string) (any, error) {
	if !strings.HasPrefix(reference, "#/") || len(reference) > maxName {
		return nil, faults.ConfigurationError("the $ref %.100q is not supported: bundle the OpenAPI document into one file, with references that begin with #/", reference)
	}
	target, known := r.targets[reference]
	if !known {
		target = values.Follow(r.within, reference)
		r.targets[reference] = target
	}
	if target == nil {
		return nil, faults.ConfigurationError("the OpenAPI document has nothing at the $ref %.100q", reference)
	}
	return target, nil
}

// resolve follows $refs from data and returns the object that they lead to.
func (r *references) resolve(data any) (_ map[string]any, err error) {
	for n := 0; ; n++ {
		reference, refers := values.Object(data)["$ref"].(string)
		if !refers {
			return values.Object(data), nil
		}
		if n == maxReferences {
			return nil, faults.ConfigurationError("the $ref %.100q leads in a circle, or through more than %d others", reference, maxReferences)
		}
		if data, err = r.target(reference); err != nil {
			return nil, err
		}
	}
}

// schemaParts lists a schema together with the schemas that it refers to or is composed of.
type schemaParts []map[string]any

// partsOf collects schemas and their $ref, allOf, oneOf and anyOf parts. On error it still returns the parts that it found.
func (r *references) partsOf(schemas ...any) (parts schemaParts, err error) {
	for i := 0; i < len(schemas) && i < searchedSchemas; i++ {
		part := values.Object(schemas[i])
		if part == nil {
			continue
		}
		parts = append(parts, part)
		if reference, refers := part["$ref"].(string); refers && err == nil {
			var target any
			target, err = r.target(reference)
			schemas = append(schemas, target)
		}
		for _, keyword := range []string{"allOf", "oneOf", "anyOf"} {
			more := values.Items(part[keyword])
			schemas = append(schemas, more[:min(len(more), max(searchedSchemas-len(schemas), 0))]...)
		}
	}
	return parts, err
}

// at looks up a key path, such as ("properties", name), in each of the schemas and returns the values found.
func (parts schemaParts) at(keys ...string) (found []any) {
	for _, part := range parts {
		var data any = part
		for _, key := range keys {
			data = values.Object(data)[key]
		}
		if data != nil {
			found = append(found, data)
		}
	}
	return found
}

func (parts schemaParts) text(keyword string) (text string) {
	for _, data := range parts.at(keyword) {
		text = cmp.Or(text, values.TextOf(data))
	}
	return text
}

// IsFile reports whether the schema describes a file, in the notation of either OpenAPI 3.0 or 3.1.
func (parts schemaParts) isFile() bool {
	return slices.Contains(parts.at("format"), any("binary")) || parts.text("contentMediaType") != "" && parts.text("contentEncoding") == ""
}
