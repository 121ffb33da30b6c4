package workflow

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"
)

// setBody builds the request body. In OpenAPI 2.0, it comes from the declared body or formData parameters. In OpenAPI 3, it comes
// from the call's parameters that the operation does not declare.
func (c *operationCall) setBody(r *Request, declared []parameter, undeclared map[string]any) error {
	r.files = c.files
	described, err := c.resolve(c.levels[0]["requestBody"])
	content := object(described["content"])
	switch {
	case err != nil:
		return err
	case content != nil && declared == nil:
		return c.setRequestBody(r, content, undeclared, described["required"] == true)
	case len(undeclared) > 0:
		return ConfigurationError("the operation %s has no parameter %s", c.id, slices.Min(slices.Collect(maps.Keys(undeclared))))
	case declared == nil:
		return nil
	case !slices.ContainsFunc(declared, func(p parameter) bool { return p.in == "body" }):
		return c.setFormData(r, declared)
	case len(declared) > 1:
		return ConfigurationError("the operation %s has a body and another parameter for it: give %s or %s", c.id, declared[0].name, declared[1].name)
	}
	body := c.parameters[declared[0].name]
	if _, err := c.chooseType(r, textsOf(c.inherited("consumes")), body); err != nil {
		return err
	}
	return r.setBody(body)
}

// chooseType sets r's content type to one of the offered types, which the operation accepts, and returns it. If r already has a content
// type, chooseType leaves it alone and returns the offered type that covers it (such as image/*), or "".
func (c *operationCall) chooseType(r *Request, offered []string, body any) (string, error) {
	if len(offered) > maxParameters || slices.ContainsFunc(offered, func(t string) bool { return len(t) > maxName }) {
		return "", LimitError("the operation %s has more than %d media types, or one of more than %d bytes", c.id, maxParameters, maxName)
	}
	if r.files.isReference(body) { // a file keeps its own content type, unless the operation accepts only application/octet-stream
		if len(offered) == 1 && offered[0] == bytesType {
			r.Header["content-type"] = cmp.Or(r.Header["content-type"], bytesType)
		}
		return "", nil
	}
	if len(offered) == 0 {
		return "", nil
	}
	if given := mediaTypeOf(r.Header["content-type"]); given != "" {
		family, _, _ := strings.Cut(given, "/")
		for _, want := range []string{given, family + "/*", "*/*"} {
			if i := slices.IndexFunc(offered, func(t string) bool { return mediaTypeOf(t) == want }); i >= 0 {
				return offered[i], nil
			}
		}
		return "", nil
	}
	text, isText := body.(string)
	isBytes, hasFile := !utf8.ValidString(text), false
	for _, member := range object(body) {
		hasFile = hasFile || slices.ContainsFunc(oneOrMany(member), describesPart)
	}
	rank := func(contentType string) int {
		t := mediaTypeOf(contentType)
		isRange, isForm, isJSON := strings.Contains(t, "*"), t == formType || t == multipartType, IsJSON(t) && !isBytes
		return slices.Index([]bool{
			isJSON && t == "application/json",
			isJSON && !isRange && (t == "application/json-patch+json") == (items(body) != nil), // prefer JSON Patch for lists only
			isJSON,
			hasFile && t == multipartType,
			object(body) != nil && isForm,
			!isComposite(body) && !isRange && !isForm && !IsJSON(t),
			t == "*/*" || t == "application/*",
			true,
		}, true)
	}
	best := slices.MinFunc(offered, func(a, b string) int { return cmp.Or(rank(a)-rank(b), strings.Compare(a, b)) })
	switch t := mediaTypeOf(best); {
	case !strings.Contains(t, "*"):
		r.Header["content-type"] = best
	case t == "text/*":
		r.Header["content-type"] = "text/plain; charset=utf-8"
	case t != "*/*" && t != "application/*" && !IsJSON(t):
		return "", validationError("the operation %s takes %s: name the type in the parameter Content-Type", c.id, best)
	case isText && !IsJSON(t):
		r.Header["content-type"] = bytesType
	default:
		r.Header["content-type"] = "application/json"
	}
	return best, nil
}

func (c *operationCall) setRequestBody(r *Request, content, fields map[string]any, required bool) error {
	offered := slices.Sorted(maps.Keys(content))
	var schemas []any
	for _, contentType := range offered {
		schemas = append(schemas, object(content[contentType])["schema"])
	}
	schema, _ := c.partsOf(schemas...) // ignore the error: only multipart uploads need the schema, and they resolve it again
	var body any = fields
	switch whole, named := fields["body"]; {
	case len(fields) == 0 && required && schema.text("type") == "object" && schema.at("required") == nil:
		body = map[string]any{}
	case len(fields) == 0:
		body = nil
	case named && len(fields) == 1 && (object(whole) != nil || whole == nil || schema.at("properties", "body") == nil):
		body = whole
	}
	if body == nil && required {
		return validationError("the operation %s needs a body: give its fields as parameters, or all of it as the parameter body", c.id)
	} else if body == nil {
		return nil
	}
	chosen, err := c.chooseType(r, offered, body)
	switch mediaType, members := mediaTypeOf(r.Header["content-type"]), object(body); {
	case err != nil:
		return err
	case r.files.isReference(body):
	case members != nil && mediaType == formType:
		return c.setEncodedForm(r, members, object(object(content[chosen])["encoding"]))
	case members != nil && mediaType == multipartType:
		return c.setEncodedUpload(r, members, object(content[chosen]))
	}
	return r.setBody(body)
}

// hasStyle reports whether a form field is encoded like a query parameter, rather than according to a content type.
func hasStyle(encoding map[string]any) bool {
	return encoding["style"] != nil || encoding["explode"] != nil || encoding["allowReserved"] != nil
}

func isJSONDocument(text string) bool {
	return (strings.HasPrefix(text, "{") || strings.HasPrefix(text, "[")) && json.Valid([]byte(text))
}

func (c *operationCall) writeStyled(to *form, p parameter, data any, escape func(string) string) error {
	s, err := c.styleOf(p, data)
	if err != nil {
		return err
	}
	return s.write(to, p.name, data, escape)
}

func (c *operationCall) setEncodedForm(r *Request, members, encodings map[string]any) (failure error) {
	f, escape := newForm(members, "body"), formEscape(r.Header["content-type"], &failure)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		data, encoding := members[name], object(encodings[name])
		var err error
		if !hasStyle(encoding) {
			data, err = fieldTexts(name, textOf(encoding["contentType"]), data)
		}
		if err == nil {
			err = c.writeStyled(f, parameter{name, "query", encoding}, data, escape)
		}
		if err != nil {
			return err
		}
	}
	r.Body = []byte(f.join("&", unchanged))
	return failure
}

// fieldTexts returns the values of a form field that has no OpenAPI style. Objects are encoded as JSON by default.
func fieldTexts(name, contentType string, data any) (texts []any, err error) {
	contentType = mediaTypeOf(contentType[:min(len(contentType), 128)])
	if IsJSON(contentType) && data != nil && !isJSONDocument(textOf(data)) {
		text, err := inMediaType(name, contentType, data)
		return []any{text}, err
	}
	for _, item := range oneOrMany(data) {
		if isComposite(item) {
			if item, err = inMediaType(name[:min(len(name), 128)], cmp.Or(contentType, "application/json"), item); err != nil {
				return nil, err
			}
		}
		texts = append(texts, item)
	}
	return texts, nil
}

func (c *operationCall) setEncodedUpload(r *Request, members, media map[string]any) error {
	schema, err := c.partsOf(media["schema"])
	if err != nil {
		return err
	}
	if len(members) > maxParts {
		return LimitError("the body has more than %d parts", maxParts)
	}
	u := r.newUpload(members)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		data, encoding := members[name], object(object(media["encoding"])[name])
		if data == nil {
			continue
		}
		rule, err := c.ruleOf(name, schema.at("properties", name), encoding)
		switch {
		case err != nil:
		case hasStyle(encoding) && !rule.isFile && !strings.HasPrefix(textOf(c.root["openapi"]), "3.0"): // OpenAPI 3.0 ignores "style" in multipart bodies
			err = c.addStyled(u, parameter{name, "query", encoding}, data)
		case IsJSON(rule.contentType) && !rule.isFile:
			err = u.add(name, data, rule)
		default:
			err = u.addEach(name, data, rule)
		}
		if err != nil {
			return err
		}
	}
	r.setUpload(u)
	return nil
}

// ruleOf returns how to encode one part of a multipart upload, according to the part's OpenAPI schemas and encoding object.
func (c *operationCall) ruleOf(name string, schemas []any, encoding map[string]any) (rule partRule, _ error) {
	for header, data := range object(encoding["headers"]) {
		if fields, err := c.resolve(data); err != nil {
			return rule, err
		} else if fields["required"] == true && !strings.EqualFold(header, "content-type") {
			return rule, ConfigurationError("the part %.60q needs the header %.60s, and headers of parts are not supported", name, header)
		}
	}
	schema, err := c.partsOf(schemas...)
	if ofItems := schema.at("items"); err == nil && ofItems != nil {
		schema, err = c.partsOf(ofItems...)
	}
	rule.isFile = schema.isFile() || len(schema) == 1 && len(schema[0]) == 0 && strings.HasPrefix(textOf(c.root["openapi"]), "3.1")
	rule.isObject = !rule.isFile && (schema.text("type") == "object" || schema.at("properties") != nil)
	if rule.contentType = textOf(encoding["contentType"]); rule.isFile {
		rule.contentType = cmp.Or(rule.contentType, schema.text("contentMediaType"))
	}
	if len(rule.contentType) > maxName {
		return rule, LimitError("the content type of the part %.60q is longer than %d bytes", name, maxName)
	}
	return rule, err
}

func (c *operationCall) addStyled(u *upload, p parameter, data any) error {
	s, err := c.styleOf(p, data)
	if err != nil {
		return err
	}
	s.allowReserved = false // multipart parts are not percent-escaped, so there is nothing to unescape
	f := newForm(data, "body")
	err = s.write(f, p.name, data, unchanged)
	for i := 0; err == nil && i < len(f.fields); i++ {
		err = u.add(f.fields[i].name, f.fields[i].text, partRule{})
	}
	return err
}

// setFormData builds the request body from OpenAPI 2.0 formData parameters.
func (c *operationCall) setFormData(r *Request, declared []parameter) (failure error) {
	isFile := func(p parameter) bool {
		return p.fields["type"] == "file" || object(p.fields["items"])["type"] == "file"
	}
	offered := slices.DeleteFunc(textsOf(c.inherited("consumes")), func(t string) bool {
		return mediaTypeOf(t) != formType && mediaTypeOf(t) != multipartType
	})
	slices.Sort(offered)
	contentType := cmp.Or(r.Header["content-type"], cmp.Or(offered...), formType)
	if mediaTypeOf(contentType) == multipartType || slices.ContainsFunc(declared, isFile) {
		u := r.newUpload(c.parameters)
		for _, p := range declared {
			if isFile(p) {
				failure = u.addEach(p.name, c.parameters[p.name], partRule{isFile: true})
			} else {
				failure = c.addStyled(u, p, c.parameters[p.name])
			}
			if failure != nil {
				return failure
			}
		}
		r.setUpload(u)
		return nil
	}
	if mediaTypeOf(contentType) != formType {
		return ConfigurationError("the operation %s takes a form, which is not supported as %.60s", c.id, contentType)
	}
	f, escape := newForm(c.parameters, "body"), formEscape(contentType, &failure)
	for _, p := range declared {
		if err := c.writeStyled(f, p, c.parameters[p.name], escape); err != nil {
			return err
		}
	}
	r.Header["content-type"], r.Body = contentType, []byte(f.join("&", unchanged))
	return failure
}
