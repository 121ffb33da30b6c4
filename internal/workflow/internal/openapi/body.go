package openapi

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// SetBody builds the request body. In OpenAPI 2.0, it comes from the declared body or formData parameters. In OpenAPI 3, it comes
// from the call's parameters that the operation does not declare.
func (c *operationCall) setBody(r *requests.Request, declared []parameter, undeclared map[string]any) error {
	r.Files = c.Files
	described, err := c.resolve(c.levels[0]["requestBody"])
	content := values.Object(described["content"])
	switch {
	case err != nil:
		return err
	case content != nil && declared == nil:
		return c.setRequestBody(r, content, undeclared, described["required"] == true)
	case len(undeclared) > 0:
		return faults.ConfigurationError("the operation %s has no parameter %s", c.ID, slices.Min(slices.Collect(maps.Keys(undeclared))))
	case declared == nil:
		return nil
	case !slices.ContainsFunc(declared, func(p parameter) bool { return p.in == "body" }):
		return c.setFormData(r, declared)
	case len(declared) > 1:
		return faults.ConfigurationError("the operation %s has a body and another parameter for it: give %s or %s", c.ID, declared[0].name, declared[1].name)
	}
	body := c.Parameters[declared[0].name]
	if _, err := c.chooseType(r, values.TextsOf(c.inherited("consumes")), body); err != nil {
		return err
	}
	return r.SetBody(body)
}

// chooseType sets r's content type to one of the offered types, which the operation accepts, and returns it. If r already has a content
// type, chooseType leaves it alone and returns the offered type that covers it (such as image/*), or "".
func (c *operationCall) chooseType(r *requests.Request, offered []string, body any) (string, error) {
	if len(offered) > maxParameters || slices.ContainsFunc(offered, func(t string) bool { return len(t) > maxName }) {
		return "", faults.LimitError("the operation %s has more than %d media types, or one of more than %d bytes", c.ID, maxParameters, maxName)
	}
	if r.Files.IsReference(body) { // a file keeps its own content type, unless the operation accepts only application/octet-stream
		if len(offered) == 1 && offered[0] == requests.BytesType {
			r.Header["content-type"] = cmp.Or(r.Header["content-type"], requests.BytesType)
		}
		return "", nil
	}
	if len(offered) == 0 {
		return "", nil
	}
	if given := requests.MediaTypeOf(r.Header["content-type"]); given != "" {
		family, _, _ := strings.Cut(given, "/")
		for _, want := range []string{given, family + "/*", "*/*"} {
			if i := slices.IndexFunc(offered, func(t string) bool { return requests.MediaTypeOf(t) == want }); i >= 0 {
				return offered[i], nil
			}
		}
		return "", nil
	}
	text, isText := body.(string)
	isBytes, hasFile := !utf8.ValidString(text), false
	for _, member := range values.Object(body) {
		hasFile = hasFile || slices.ContainsFunc(requests.OneOrMany(member), requests.DescribesPart)
	}
	rank := func(contentType string) int {
		t := requests.MediaTypeOf(contentType)
		isRange, isForm, isJSON := strings.Contains(t, "*"), t == requests.FormType || t == requests.MultipartType, requests.IsJSON(t) && !isBytes
		return slices.Index([]bool{
			isJSON && t == "application/json",
			isJSON && !isRange && (t == "application/json-patch+json") == (values.Items(body) != nil), // prefer JSON Patch for lists only
			isJSON,
			hasFile && t == requests.MultipartType,
			values.Object(body) != nil && isForm,
			!requests.IsComposite(body) && !isRange && !isForm && !requests.IsJSON(t),
			t == "*/*" || t == "application/*",
			true,
		}, true)
	}
	best := slices.MinFunc(offered, func(a, b string) int { return cmp.Or(rank(a)-rank(b), strings.Compare(a, b)) })
	switch t := requests.MediaTypeOf(best); {
	case !strings.Contains(t, "*"):
		r.Header["content-type"] = best
	case t == "text/*":
		r.Header["content-type"] = "text/plain; charset=utf-8"
	case t != "*/*" && t != "application/*" && !requests.IsJSON(t):
		return "", faults.ValidationError("the operation %s takes %s: name the type in the parameter Content-Type", c.ID, best)
	case isText && !requests.IsJSON(t):
		r.Header["content-type"] = requests.BytesType
	default:
		r.Header["content-type"] = "application/json"
	}
	return best, nil
}

func (c *operationCall) setRequestBody(r *requests.Request, content, fields map[string]any, required bool) error {
	offered := slices.Sorted(maps.Keys(content))
	var schemas []any
	for _, contentType := range offered {
		schemas = append(schemas, values.Object(content[contentType])["schema"])
	}
	schema, _ := c.partsOf(schemas...) // ignore the error: only multipart uploads need the schema, and they resolve it again
	var body any = fields
	switch whole, named := fields["body"]; {
	case len(fields) == 0 && required && schema.text("type") == "object" && schema.at("required") == nil:
		body = map[string]any{}
	case len(fields) == 0:
		body = nil
	case named && len(fields) == 1 && (values.Object(whole) != nil || whole == nil || schema.at("properties", "body") == nil):
		body = whole
	}
	if body == nil && required {
		return faults.ValidationError("the operation %s needs a body: give its fields as parameters, or all of it as the parameter body", c.ID)
	} else if body == nil {
		return nil
	}
	chosen, err := c.chooseType(r, offered, body)
	switch mediaType, members := requests.MediaTypeOf(r.Header["content-type"]), values.Object(body); {
	case err != nil:
		return err
	case r.Files.IsReference(body):
	case members != nil && mediaType == requests.FormType:
		return c.setEncodedForm(r, members, values.Object(values.Object(content[chosen])["encoding"]))
	case members != nil && mediaType == requests.MultipartType:
		return c.setEncodedUpload(r, members, values.Object(content[chosen]))
	}
	return r.SetBody(body)
}

// hasStyle reports whether a form field is encoded like a query parameter, rather than according to a content type.
func hasStyle(encoding map[string]any) bool {
	return encoding["style"] != nil || encoding["explode"] != nil || encoding["allowReserved"] != nil
}

func isJSONDocument(text string) bool {
	return (strings.HasPrefix(text, "{") || strings.HasPrefix(text, "[")) && json.Valid([]byte(text))
}

func (c *operationCall) writeStyled(to *requests.Form, p parameter, data any, escape func(string) string) error {
	s, err := c.styleOf(p, data)
	if err != nil {
		return err
	}
	return s.write(to, p.name, data, escape)
}

func (c *operationCall) setEncodedForm(r *requests.Request, members, encodings map[string]any) (failure error) {
	f, escape := requests.NewForm(members, "body"), requests.FormEscape(r.Header["content-type"], &failure)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		data, encoding := members[name], values.Object(encodings[name])
		var err error
		if !hasStyle(encoding) {
			data, err = fieldTexts(name, values.TextOf(encoding["contentType"]), data)
		}
		if err == nil {
			err = c.writeStyled(f, parameter{name, "query", encoding}, data, escape)
		}
		if err != nil {
			return err
		}
	}
	r.Body = []byte(f.Join("&", requests.Unchanged))
	return failure
}

// fieldTexts returns the values of a form field that has no OpenAPI style. Objects are encoded as JSON by default.
func fieldTexts(name, contentType string, data any) (texts []any, err error) {
	contentType = requests.MediaTypeOf(contentType[:min(len(contentType), 128)])
	if requests.IsJSON(contentType) && data != nil && !isJSONDocument(values.TextOf(data)) {
		text, err := inMediaType(name, contentType, data)
		return []any{text}, err
	}
	for _, item := range requests.OneOrMany(data) {
		if requests.IsComposite(item) {
			if item, err = inMediaType(name[:min(len(name), 128)], cmp.Or(contentType, "application/json"), item); err != nil {
				return nil, err
			}
		}
		texts = append(texts, item)
	}
	return texts, nil
}

func (c *operationCall) setEncodedUpload(r *requests.Request, members, media map[string]any) error {
	schema, err := c.partsOf(media["schema"])
	if err != nil {
		return err
	}
	if len(members) > requests.MaxParts {
		return faults.LimitError("the body has more than %d parts", requests.MaxParts)
	}
	u := r.NewUpload(members)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		data, encoding := members[name], values.Object(values.Object(media["encoding"])[name])
		if data == nil {
			continue
		}
		rule, err := c.ruleOf(name, schema.at("properties", name), encoding)
		switch {
		case err != nil:
		case hasStyle(encoding) && !rule.IsFile && !strings.HasPrefix(values.TextOf(c.root["openapi"]), "3.0"): // OpenAPI 3.0 ignores "style" in multipart bodies
			err = c.addStyled(u, parameter{name, "query", encoding}, data)
		case requests.IsJSON(rule.ContentType) && !rule.IsFile:
			err = u.Add(name, data, rule)
		default:
			err = u.AddEach(name, data, rule)
		}
		if err != nil {
			return err
		}
	}
	r.SetUpload(u)
	return nil
}

// ruleOf returns how to encode one part of a multipart upload, according to the part's OpenAPI schemas and encoding object.
func (c *operationCall) ruleOf(name string, schemas []any, encoding map[string]any) (rule requests.PartRule, _ error) {
	for header, data := range values.Object(encoding["headers"]) {
		if fields, err := c.resolve(data); err != nil {
			return rule, err
		} else if fields["required"] == true && !strings.EqualFold(header, "content-type") {
			return rule, faults.ConfigurationError("the part %.60q needs the header %.60s, and headers of parts are not supported", name, header)
		}
	}
	schema, err := c.partsOf(schemas...)
	if ofItems := schema.at("items"); err == nil && ofItems != nil {
		schema, err = c.partsOf(ofItems...)
	}
	rule.IsFile = schema.isFile() || len(schema) == 1 && len(schema[0]) == 0 && strings.HasPrefix(values.TextOf(c.root["openapi"]), "3.1")
	rule.IsObject = !rule.IsFile && (schema.text("type") == "object" || schema.at("properties") != nil)
	if rule.ContentType = values.TextOf(encoding["contentType"]); rule.IsFile {
		rule.ContentType = cmp.Or(rule.ContentType, schema.text("contentMediaType"))
	}
	if len(rule.ContentType) > maxName {
		return rule, faults.LimitError("the content type of the part %.60q is longer than %d bytes", name, maxName)
	}
	return rule, err
}

func (c *operationCall) addStyled(u *requests.Upload, p parameter, data any) error {
	s, err := c.styleOf(p, data)
	if err != nil {
		return err
	}
	s.allowReserved = false // multipart parts are not percent-escaped, so there is nothing to unescape
	f := requests.NewForm(data, "body")
	err = s.write(f, p.name, data, requests.Unchanged)
	for i := 0; err == nil && i < len(f.Fields); i++ {
		err = u.Add(f.Fields[i].Name, f.Fields[i].Text, requests.PartRule{})
	}
	return err
}

// setFormData builds the request body from OpenAPI 2.0 formData parameters.
func (c *operationCall) setFormData(r *requests.Request, declared []parameter) (failure error) {
	isFile := func(p parameter) bool {
		return p.fields["type"] == "file" || values.Object(p.fields["items"])["type"] == "file"
	}
	offered := slices.DeleteFunc(values.TextsOf(c.inherited("consumes")), func(t string) bool {
		return requests.MediaTypeOf(t) != requests.FormType && requests.MediaTypeOf(t) != requests.MultipartType
	})
	slices.Sort(offered)
	contentType := cmp.Or(r.Header["content-type"], cmp.Or(offered...), requests.FormType)
	if requests.MediaTypeOf(contentType) == requests.MultipartType || slices.ContainsFunc(declared, isFile) {
		u := r.NewUpload(c.Parameters)
		for _, p := range declared {
			if isFile(p) {
				failure = u.AddEach(p.name, c.Parameters[p.name], requests.PartRule{IsFile: true})
			} else {
				failure = c.addStyled(u, p, c.Parameters[p.name])
			}
			if failure != nil {
				return failure
			}
		}
		r.SetUpload(u)
		return nil
	}
	if requests.MediaTypeOf(contentType) != requests.FormType {
		return faults.ConfigurationError("the operation %s takes a form, which is not supported as %.60s", c.ID, contentType)
	}
	f, escape := requests.NewForm(c.Parameters, "body"), requests.FormEscape(contentType, &failure)
	for _, p := range declared {
		if err := c.writeStyled(f, p, c.Parameters[p.name], escape); err != nil {
			return err
		}
	}
	r.Header["content-type"], r.Body = contentType, []byte(f.Join("&", requests.Unchanged))
	return failure
}
