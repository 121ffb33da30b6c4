package workflow

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Operation is the call of an operation of an OpenAPI document.
type Operation struct {
	id          string
	parameters  map[string]any
	credentials *Credentials
}

type openAPICall struct {
	document endpoint
	with     template             // operationId and parameters
	login    *credentialsTemplate // nil: none
	answers  answerOptions
}

func (c *compiler) openAPICall(n node) body {
	n.only("document", "operationId", "parameters", "authentication", "output", "redirect").need("operationId").text()
	if parameters := n.get("parameters"); !isExpression(parameters.data) {
		as[map[string]any](parameters, "an object or an expression")
	}
	return effectBody{openAPICall{
		document: c.endpoint(n.need("document").only("name", "endpoint").need("endpoint"), nil, nil),
		with:     c.fields(n, "operationId", "parameters"), login: newCredentials(c.login(n.get("authentication")), nil, nil),
		answers: c.answerOptions(n),
	}}
}

func (t openAPICall) arguments(at *activation) (map[string]any, error) {
	with, err := at.fill(t.with, at.frame.Input)
	if err != nil {
		return nil, err
	}
	arguments := object(with)
	t.login.remember(at, arguments)
	arguments["method"] = "GET"
	return arguments, t.document.evaluate(at, arguments)
}

func (t openAPICall) describe(e *Effect, arguments map[string]any) error {
	e.Operation = &Operation{parameters: object(arguments["parameters"]), credentials: t.login.of(e, arguments)}
	e.Operation.id, _ = arguments["operationId"].(string)
	return t.document.describe(e, arguments)
}

func (t openAPICall) result(_ map[string]any, o *Outcome) (any, error) { return t.answers.result(o) }

// Document is an OpenAPI document of version 2.0 or 3. It does not change.
type Document struct {
	root   map[string]any
	from   *url.URL
	memory int
}

// maxDocumentNodes bounds a document in YAML before it is parsed. One of MaxData bytes has about half as many.
const maxDocumentNodes = 700_000

// MemoryToParse returns about how many bytes ParseDocument needs for a text.
func MemoryToParse(text []byte) int {
	if json.Valid(text) {
		return MemoryOf(text)
	}
	// Its nodes are in memory together with the data, in which an object of three nodes is the largest.
	return 2*len(text) + (yamlNodeBytes+objectBytes(1)/3)*min(yamlNodes(text), maxDocumentNodes)
}

// Memory returns about how many bytes the Document takes.
func (d *Document) Memory() int { return d.memory }

// ParseDocument reads a document in JSON or YAML that was fetched from a URL. The error is an *Error.
func ParseDocument(text []byte, from *url.URL) (*Document, error) {
	const what = "the OpenAPI document"
	y := yamlReader{room: MaxData, anchored: map[*yaml.Node]any{}}
	data, err := decode(text)
	if errors.Is(err, errTooManyValues) || err != nil && yamlNodes(text) > maxDocumentNodes {
		return nil, TooLarge(what)
	}
	if parsed := new(yaml.Node); err != nil && yaml.Unmarshal(text, parsed) == nil {
		if data = y.read(parsed, "", 0); y.room < 0 {
			return nil, LimitError("%s is larger than %d MiB, or nested more than %d deep", what, MaxData>>20, maxDepth)
		}
	}
	whole, err := newValue(data, what)
	if err != nil {
		return nil, err
	}
	d := &Document{root: object(data), from: from, memory: cmp.Or(y.memory, whole.memory)}
	if d.root["paths"] == nil {
		return nil, ConfigurationError("%s%s is not an OpenAPI document", from.Host, from.Path)
	}
	return d, nil
}

// resolve returns an object, or the one within the document that it refers to.
func (d *Document) resolve(data any) map[string]any {
	if reference, _ := object(data)["$ref"].(string); strings.HasPrefix(reference, "#/") {
		return object(follow(d.root, reference))
	}
	return object(data)
}

// Limits of an operation. By references, a short document can have one long part any number of times.
const (
	maxParameters = 4096
	maxName       = 1024 // bytes
)

// Request returns the request for an operation. The error is an *Error.
func (d *Document) Request(o *Operation) (*Request, error) {
	if len(o.id) > maxName {
		return nil, LimitError("the operationId is longer than %d bytes", maxName)
	}
	var known []string
	for path, data := range object(d.root["paths"]) {
		item := d.resolve(data)
		for _, method := range methods {
			operation := object(item[strings.ToLower(method)])
			if id, _ := operation["operationId"].(string); id != "" && id == o.id {
				return d.request(o, method, path, item, operation)
			} else if id != "" && len(id) < 128 && len(known) < maxParameters {
				known = append(known, id)
			}
		}
	}
	slices.Sort(known)
	return nil, ConfigurationError("the OpenAPI document has no operation %.60q%s", o.id, hint(o.id[:min(len(o.id), 128)], known))
}

func (d *Document) request(o *Operation, method, path string, item, operation map[string]any) (*Request, error) {
	rest := maps.Clone(o.parameters)
	places := map[string]map[string]any{"path": {}, "query": {}, "header": {}, "body": {}, "formData": {}}
	parameters := slices.Concat(items(operation["parameters"]), items(item["parameters"]))
	if len(parameters) > maxParameters || len(path) > maxRequestHead {
		return nil, LimitError("the operation %s has more than %d parameters, or a path of more than %d KiB", o.id, maxParameters, maxRequestHead>>10)
	}
	for _, declared := range parameters {
		parameter := d.resolve(declared)
		name, _ := parameter["name"].(string)
		in, _ := parameter["in"].(string)
		if len(name)+len(in) > maxName {
			return nil, LimitError("the operation %s has a parameter whose name is longer than %d bytes", o.id, maxName)
		}
		switch data := o.parameters[name]; {
		case data == nil && parameter["required"] == true:
			return nil, validationError("the operation %s needs the parameter %s", o.id, name)
		case data != nil && places[in] == nil:
			return nil, ConfigurationError("the parameter %s is in %q, which is not supported", name, in)
		case data != nil:
			places[in][name] = parameter
		}
		delete(rest, name)
	}
	for _, place := range places {
		for name, parameter := range place {
			place[name] = d.serialized(object(parameter), o.parameters[name])
		}
	}
	var body any
	for _, data := range places["body"] {
		body = data
	}
	content := object(d.resolve(operation["requestBody"])["content"])
	if len(places["formData"]) > 0 {
		body, content = places["formData"], map[string]any{formType: nil}
	} else if whole, named := rest["body"]; content != nil && named && len(rest) == 1 {
		body, rest = whole, nil
	} else if content != nil && len(rest) > 0 { // the other parameters are the fields of the body
		body, rest = rest, nil
	}
	if len(rest) > 0 {
		return nil, ConfigurationError("the operation %s has no parameter %s", o.id, slices.Min(slices.Collect(maps.Keys(rest))))
	}
	if types := slices.Sorted(maps.Keys(content)); body != nil && len(types) > 0 && !slices.ContainsFunc(types, IsJSON) {
		places["header"]["content-type"] = types[0]
	}
	path, err := expand(path, places["path"])
	if err != nil {
		return nil, err
	}
	r, err := newRequest(map[string]any{
		"method": method, "uri": strings.TrimSuffix(d.server(item, operation), "/") + path,
		"query": places["query"], "headers": places["header"], "body": body,
	})
	if err == nil {
		r.Credentials = o.credentials
	}
	return r, err
}

func items(data any) []any {
	all, _ := data.([]any)
	return all
}

// serialized joins a list with commas, unless the parameter is given once for each item or is the body.
func (d *Document) serialized(parameter map[string]any, data any) any {
	repeated := parameter["in"] == "query" && parameter["explode"] != false
	if d.root["swagger"] != nil {
		repeated = parameter["collectionFormat"] == "multi"
	}
	if items(data) == nil || repeated || parameter["in"] == "body" {
		return data
	}
	var texts []string
	for _, item := range items(data) {
		text, _ := scalarText(item)
		texts = append(texts, text)
	}
	return strings.Join(texts, ",")
}

// server returns the URL that the paths of an operation are beneath.
func (d *Document) server(item, operation map[string]any) string {
	text := func(data any) string {
		s, _ := scalarText(data)
		return s
	}
	if d.root["swagger"] != nil {
		scheme := d.from.Scheme
		if schemes := items(d.root["schemes"]); len(schemes) > 0 && !slices.ContainsFunc(schemes, func(s any) bool { return text(s) == scheme }) {
			scheme = text(schemes[0])
		}
		return scheme + "://" + cmp.Or(text(d.root["host"]), d.from.Host) + text(d.root["basePath"])
	}
	server := object(slices.Concat(items(operation["servers"]), items(item["servers"]), items(d.root["servers"]), []any{nil})[0])
	written := cmp.Or(text(server["url"]), "/")
	written = uriVariable.ReplaceAllStringFunc(written[:min(len(written), 2<<10)], func(variable string) string {
		value := text(object(object(server["variables"])[variable[1:len(variable)-1]])["default"])
		return value[:min(len(value), 2<<10)]
	})
	if u, err := d.from.Parse(written); err == nil {
		return u.String()
	}
	return written
}
