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

// operationCall is the state of one Document.Request.
type operationCall struct {
	*Document
	Operation
	references

	method, path string
	// levels holds the OpenAPI objects that can define the call's settings, highest priority first: the operation, its path item, and the
	// object that the path item's $ref points to.
	levels [3]map[string]any
}

type parameter struct {
	name, in string
	fields   map[string]any
}

// Request is the request for an operation, without its credentials.
type Request struct {
	*requests.Request
	// SecretsIn maps "header" and "query" to the indexes of the Operation.Secrets that belong there.
	SecretsIn map[string][]int
	HasAPIKey bool // the document declares one of the non-secret parameters as an API key
	FromTLS   bool // the document was fetched over https
}

// Request returns the request for an operation. The error is an *Error.
func (d *Document) Request(o *Operation) (*Request, error) {
	c := &operationCall{Document: d, Operation: *o, references: references{d.root, map[string]any{}}}
	if err := c.find(); err != nil {
		return nil, err
	}
	declared, err := c.declared()
	if err != nil {
		return nil, err
	}
	secret, places, err := c.placeSecrets(declared)
	if err != nil {
		return nil, err
	}
	var inHead, inBody []parameter
	undeclared := maps.Clone(o.Parameters)
	for _, p := range declared {
		switch delete(undeclared, p.name); {
		case secret[p.name]:
		case o.Parameters[p.name] == nil && c.needs(p):
			return nil, faults.ValidationError("the operation %s needs the parameter %s", o.ID, p.name)
		case o.Parameters[p.name] == nil:
		case p.in == "body" || p.in == "formData":
			inBody = append(inBody, p)
		default:
			inHead = append(inHead, p)
		}
	}
	r, err := c.head(inHead)
	if err != nil {
		return nil, err
	}
	hasAPIKey := slices.ContainsFunc(c.apiKeys(), func(key parameter) bool {
		return slices.ContainsFunc(inHead, func(p parameter) bool { return strings.EqualFold(p.name, key.name) })
	})
	if err := c.setBody(r, inBody, undeclared); err != nil {
		return nil, err
	}
	return &Request{Request: r, SecretsIn: places, HasAPIKey: hasAPIKey, FromTLS: c.from.Scheme == "https"}, r.CheckHead()
}

var operationKeys = []string{"get", "post", "put", "patch", "delete", "head", "options", "query", "trace"}

// find looks up the operation by its ID, and sets c.method, c.path and c.levels.
func (c *operationCall) find() error {
	if len(c.ID) > maxName {
		return faults.LimitError("the operationId is longer than %d bytes", maxName)
	}
	var known []string
	var unresolved error
	for path, data := range values.Object(c.root["paths"]) {
		if strings.HasPrefix(path, "x-") {
			continue
		}
		target, err := c.resolve(data)
		unresolved = cmp.Or(unresolved, err)
		for _, key := range operationKeys {
			operation := values.Object(firstOf(key, values.Object(data), target))
			switch id := values.TextOf(operation["operationId"]); {
			case id == "":
			case id == c.ID && c.method != "":
				return faults.ConfigurationError("the OpenAPI document has the operation %.60q twice, at %.100s and %.100s", id, min(path, c.path), max(path, c.path))
			case id == c.ID:
				c.method, c.path, c.levels = strings.ToUpper(key), path, [3]map[string]any{operation, values.Object(data), target}
			case len(id) < 128 && len(known) < maxParameters:
				known = append(known, id)
			}
		}
	}
	switch {
	case c.method == "" && unresolved != nil:
		return faults.ConfigurationError("the operation %.60q is not found, and a path cannot be read: %s", c.ID, faults.Catchable(unresolved).Detail)
	case c.method == "":
		slices.Sort(known)
		return faults.ConfigurationError("the OpenAPI document has no operation %.60q%s", c.ID, faults.Hint(c.ID[:min(len(c.ID), 128)], known))
	case !slices.Contains(requests.Methods, c.method):
		return faults.ConfigurationError("the method %s of the operation %s is not supported", c.method, c.ID)
	}
	_, err := c.resolve(c.levels[1])
	return err
}

// firstOf returns the value of key from the first object that has it.
func firstOf(key string, objects ...map[string]any) any {
	for _, o := range objects {
		if o[key] != nil {
			return o[key]
		}
	}
	return nil
}

// inherited returns the operation's list under key, falling back to the document's top-level list.
func (c *operationCall) inherited(key string) []any {
	return values.Items(firstOf(key, c.levels[0], c.root))
}

// declared returns the operation's parameters, sorted by name. It adds implicit parameters for API keys, and for the Accept and
// Content-Type headers, which select a media type.
func (c *operationCall) declared() (all []parameter, _ error) {
	written := slices.Concat(values.Items(c.levels[0]["parameters"]), values.Items(firstOf("parameters", c.levels[1:]...)))
	if len(written) > maxParameters || len(c.path) > requests.MaxRequestHead {
		return nil, faults.LimitError("the operation %s has more than %d parameters, or a path of more than %d KiB", c.ID, maxParameters, requests.MaxRequestHead>>10)
	}
	seen, names := map[[2]string]bool{}, map[string]bool{}
	for _, data := range written {
		fields, err := c.resolve(data)
		if err != nil {
			return nil, err
		}
		p := parameter{values.TextOf(fields["name"]), values.TextOf(fields["in"]), fields}
		if len(p.name)+len(p.in) > maxName {
			return nil, faults.LimitError("the operation %s has a parameter whose name is longer than %d bytes", c.ID, maxName)
		}
		identity := [2]string{p.in, p.name}
		if p.in == "header" {
			identity[1] = strings.ToLower(p.name)
		}
		if !seen[identity] { // the first one wins, so that the operation's parameter overrides that of its path item
			all, seen[identity], names[p.name] = append(all, p), true, true
		}
	}
	for _, p := range append(c.apiKeys(), parameter{name: "Accept", in: "header"}, parameter{name: "Content-Type", in: "header"}) {
		if !names[p.name] {
			all, names[p.name] = append(all, p), true
		}
	}
	slices.SortStableFunc(all, func(a, b parameter) int { return strings.Compare(a.name, b.name) })
	return all, nil
}

func (c *operationCall) apiKeys() (keys []parameter) {
	schemes := values.Object(values.Object(c.root["components"])["securitySchemes"])
	if c.isVersion2() {
		schemes = values.Object(c.root["securityDefinitions"])
	}
	for _, requirement := range c.inherited("security") {
		for _, name := range slices.Sorted(maps.Keys(values.Object(requirement))) {
			scheme, _ := c.resolve(schemes[name]) // ignore a broken scheme, since the call may use another one
			p := parameter{name: values.TextOf(scheme["name"]), in: values.TextOf(scheme["in"])}
			if scheme["type"] == "apiKey" && len(p.name)+len(p.in) <= maxName && len(keys) < maxParameters {
				keys = append(keys, p)
			}
		}
	}
	return keys
}

// needs reports whether the call must supply p. Headers that OpenAPI 3 reserves, or that are sent anyway, are never required.
func (c *operationCall) needs(p parameter) bool {
	switch name := strings.ToLower(p.name); {
	case p.fields["required"] != true:
		return false
	case p.in != "header":
		return true
	case name == "accept":
		return c.isVersion2()
	case name == "authorization":
		return c.isVersion2() && !c.HasCredentials
	default:
		return !slices.Contains([]string{"content-type", "content-length", "host", "user-agent", "idempotency-key"}, name)
	}
}

// head returns the request without its body.
func (c *operationCall) head(given []parameter) (*requests.Request, error) {
	r := &requests.Request{Method: c.method, Header: map[string]string{}}
	if accept := c.accept(); accept != "" {
		r.Header["accept"] = accept
	}
	segments, query, cookies := map[string]string{}, requests.NewForm(c.Parameters, "parameters"), requests.NewForm(c.Parameters, "parameters")
	for _, p := range given {
		s, data, err := c.valueOf(p)
		switch {
		case err != nil:
		case p.in == "path":
			segments[p.name], err = s.text(p.name, data, requests.EscapeValue)
		case p.in == "header":
			r.Header[strings.ToLower(p.name)], err = s.text(p.name, data, requests.Unchanged)
		case p.in == "query":
			err = s.write(query, p.name, data, requests.EscapeValue)
		case s.explode && requests.IsComposite(data):
			err = faults.ConfigurationError("the cookie %s is %s, which is not supported with explode: true", p.name, values.KindOf(data))
		default:
			err = s.write(cookies, p.name, data, requests.EscapeValue)
		}
		if err != nil {
			return nil, err
		}
	}
	if cookies.Fields != nil {
		r.Header["cookie"] = strings.TrimPrefix(r.Header["cookie"]+"; "+cookies.Join("; ", requests.Unchanged), "; ")
	}
	path, err := requests.ReplaceVariables(c.path, func(name string, inQuery bool) (string, error) {
		if !inQuery && !requests.IsSegment(segments[name]) {
			return "", faults.ExpressionError("{%s} in the path needs a declared parameter of that name, which is not empty, . or ..", name)
		}
		return segments[name], nil
	})
	if err != nil {
		return nil, err
	}
	server, err := c.server()
	if err != nil {
		return nil, err
	}
	u, fault := requests.ParseURL(strings.TrimSuffix(server, "/") + "/" + strings.TrimPrefix(path, "/"))
	if fault != nil {
		return nil, fault
	}
	requests.AddQuery(u, query.Join("&", requests.Unchanged))
	r.URL = u
	return r, r.CheckHead()
}

// valueOf returns the call's value for p, and the style to serialize it in.
func (c *operationCall) valueOf(p parameter) (s style, data any, err error) {
	data = c.Parameters[p.name]
	content := values.Object(p.fields["content"])
	if len(content) > 1 {
		return s, nil, faults.ConfigurationError("the parameter %s has several media types, and OpenAPI allows one", p.name)
	}
	for contentType := range content {
		if text, isText := data.(string); isText && requests.IsJSON(contentType) && isJSONDocument(text) {
			break // the workflow has already encoded the value as JSON
		}
		if data, err = inMediaType(p.name, contentType, data); err != nil {
			return s, nil, err
		}
	}
	s, err = c.styleOf(p, data)
	return s, data, err
}

// accept returns an Accept header if all successful responses of the operation are JSON, because some servers insist on their own
// JSON media type. Otherwise it returns "" and lets the server choose.
func (c *operationCall) accept() string {
	types, responses := values.TextsOf(c.inherited("produces")), values.Object(c.levels[0]["responses"])
	for _, status := range []string{"200", "201", "202", "2XX"} {
		response, _ := c.resolve(responses[status]) // a broken $ref in a response must not fail the request
		types = slices.AppendSeq(types, maps.Keys(values.Object(response["content"])))
	}
	slices.Sort(types)
	all := strings.Join(slices.Compact(slices.Clone(types)), ", ")
	if all == "" || len(all) > maxName || strings.Contains(all, "*") || slices.ContainsFunc(types, func(t string) bool { return !requests.IsJSON(t) }) {
		return ""
	}
	// Also accept any other type, because documents often omit the media types of files and errors.
	return all + ", */*;q=0.1"
}

// server returns the base URL of the operation.
func (c *operationCall) server() (string, error) {
	if c.isVersion2() {
		scheme := c.from.Scheme
		if schemes := values.TextsOf(c.inherited("schemes")); len(schemes) > 0 && !slices.Contains(schemes, scheme) {
			scheme = slices.Min(schemes) // Min prefers http and https, because they sort before ws
		}
		return scheme + "://" + cmp.Or(values.TextOf(c.root["host"]), c.from.Host) + values.TextOf(c.root["basePath"]), nil
	}
	ofPath := values.Items(firstOf("servers", c.levels[1:]...))
	server := values.Object(slices.Concat(values.Items(c.levels[0]["servers"]), ofPath, values.Items(c.root["servers"]), []any{nil})[0])
	written, err := requests.ReplaceVariables(cmp.Or(values.TextOf(server["url"]), "/"), func(name string, _ bool) (string, error) {
		text, given := values.ScalarText(values.Object(values.Object(server["variables"])[name])["default"])
		if !given {
			return "", faults.ConfigurationError("the variable %.60q of the OpenAPI document's server has no default", name)
		}
		return text, nil
	})
	if u, bad := c.from.Parse(written); bad == nil {
		written = u.String()
	}
	return written, err
}

// placeSecrets assigns each parameter that reads a secret to the headers or the query, as the operation declares. It returns the
// declared names of these parameters, and Request.SecretsIn.
func (c *operationCall) placeSecrets(declared []parameter) (placed map[string]bool, places map[string][]int, _ error) {
	if len(c.Secrets) == 0 {
		return nil, nil, nil
	}
	placed, places = map[string]bool{}, map[string][]int{}
	for i, name := range c.Secrets {
		var known []string
		found := false
		for _, p := range declared {
			if known = append(known, p.name); p.name != name && (p.in != "header" || !strings.EqualFold(p.name, name)) {
				continue
			}
			if p.in != "header" && p.in != "query" {
				return nil, nil, faults.ConfigurationError("the parameter %s reads a secret, which only a header or the query can carry; the operation %s has it in: %s. Use call: http", p.name, c.ID, p.in)
			}
			places[p.in], placed[p.name], found = append(places[p.in], i), true, true
		}
		if !found {
			return nil, nil, faults.ConfigurationError("the parameter %.60q reads a secret, and the operation %s has no header, query parameter or API key of that name%s",
				name, c.ID, faults.Hint(name[:min(len(name), 128)], known))
		}
	}
	return placed, places, nil
}
