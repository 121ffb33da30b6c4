package workflow

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Operation is a call to an OpenAPI operation, with its parameters.
type Operation struct {
	id          string
	parameters  map[string]any
	credentials *Credentials
	files       fileSet
}

type openAPICall struct {
	document endpoint
	with     template             // operationId, and the parameters that read no secret
	login    *credentialsTemplate // may be nil; login.headers holds all parameters that read secrets, even those for the query
	answers  answerOptions
}

func (c *compiler) openAPICall(n node) body {
	n.only("document", "operationId", "parameters", "authentication", "output", "redirect").need("operationId").text()
	if parameters := n.get("parameters"); !isExpression(parameters.data) {
		as[map[string]any](parameters, "an object or an expression")
	}
	with := c.fields(n, "operationId")
	open, secret := c.secretParameters(n.get("parameters"))
	if open != nil {
		with = append(with, member{"parameters", open})
	}
	return effectBody{openAPICall{
		document: c.endpoint(n.need("document").only("name", "endpoint").need("endpoint"), c.template, nil, nil),
		with:     with, login: newCredentials(c.login(n.get("authentication")), nil, secret, nil),
		answers: c.answerOptions(n),
	}}
}

func (t openAPICall) arguments(at *activation) (map[string]any, error) {
	with, err := at.fill(t.with, at.frame.Input)
	if err != nil {
		return nil, err
	}
	arguments := object(with)
	if parameters := arguments["parameters"]; parameters != nil && object(parameters) == nil {
		return nil, expressionError("parameters is %s, want an object", kindOf(parameters))
	}
	t.login.remember(at, arguments)
	arguments["method"] = "GET"
	return arguments, t.document.evaluate(at, arguments)
}

func (t openAPICall) describe(e *Effect, arguments map[string]any) error {
	e.Operation = &Operation{parameters: object(arguments["parameters"]), credentials: t.login.of(e, arguments), files: e.files}
	e.Operation.id, _ = arguments["operationId"].(string)
	return t.document.describe(e, arguments)
}

func (t openAPICall) result(_ map[string]any, o *Outcome) (any, error) { return t.answers.result(o) }

// Document is a parsed OpenAPI 2.0 or 3 document. It is immutable.
type Document struct {
	root   map[string]any
	from   *url.URL
	memory int
}

// maxDocumentNodes limits the estimated number of YAML nodes in an OpenAPI document, which we check before parsing. A document of MaxData
// bytes has about half as many nodes.
const maxDocumentNodes = 700_000

// MemoryToParse returns about how many bytes ParseDocument needs for a text.
func MemoryToParse(text []byte) int {
	if json.Valid(text) {
		return MemoryOf(text)
	}
	// Parsing needs memory for the YAML nodes and for the decoded data. In the worst case, every three nodes ({a: b}) become one map.
	return 2*len(text) + (yamlNodeBytes+objectBytes(1)/3)*min(yamlNodes(text), maxDocumentNodes)
}

// Memory returns about how many bytes the Document takes.
func (d *Document) Memory() int { return d.memory }

// ParseDocument reads a document in JSON or YAML that was fetched from a URL. The error is an *Error.
func ParseDocument(text []byte, from *url.URL) (*Document, error) {
	const what = "the OpenAPI document"
	y := yamlReader{remaining: MaxData, anchored: map[*yaml.Node]any{}}
	data, err := decode(text)
	if errors.Is(err, errTooManyValues) || err != nil && yamlNodes(text) > maxDocumentNodes {
		return nil, TooLarge(what)
	}
	if parsed := new(yaml.Node); err != nil && yaml.Unmarshal(text, parsed) == nil {
		if data = y.read(parsed, "", 0); y.remaining < 0 {
			return nil, LimitError("%s is larger than %d MiB, or nested more than %d deep", what, MaxData>>20, maxDepth)
		}
	}
	whole, err := newValue(data, what)
	if err != nil {
		return nil, err
	}
	d := &Document{root: object(data), from: from, memory: cmp.Or(y.memory, whole.memory)}
	version := cmp.Or(textOf(d.root["swagger"]), textOf(d.root["openapi"]))
	switch major, _, _ := strings.Cut(version, "."); {
	case version != "" && major != "2" && major != "3":
		return nil, ConfigurationError("version %.20s of OpenAPI is not supported: use 2.0, 3.0 or 3.1", version)
	case version == "" && d.root["paths"] == nil:
		return nil, ConfigurationError("%s%s is not an OpenAPI document", from.Host, from.Path)
	}
	return d, nil
}

func (d *Document) isVersion2() bool { return d.root["swagger"] != nil }

// maxRedirects is the maximum number of redirects followed when fetching an OpenAPI document.
const maxRedirects = 5

// Redirect returns the request that follows a redirect for an OpenAPI document. earlier is the number of redirects so far.
// Credentials are forwarded only to the same origin. The error is an *Error.
func Redirect(allowed []string, from *Request, answer *Outcome, earlier int) (*Request, error) {
	refuse := func(why string) error {
		return ConfigurationError("the OpenAPI document at %s%.100s answers with the redirect %d, %s", from.URL.Host, shownPath(from.URL), answer.Status, why)
	}
	location := answer.Header["location"]
	to, err := from.URL.Parse(location)
	if err == nil {
		to, _ = parseURL(to.String())
	}
	switch {
	case location == "" || to == nil:
		return nil, refuse("and without a location that can be called")
	case earlier == maxRedirects:
		return nil, refuse(fmt.Sprintf("and no more than %d are followed", maxRedirects))
	case from.URL.Scheme == "https" && to.Scheme == "http":
		return nil, refuse("which leads from https to http")
	case !Allows(allowed, to):
		return nil, refuse("to " + hostOf(to) + ": write its new address, or add that host to sidestep.dev/allow-hosts in document.metadata")
	}
	addQuery(to, "") // adds nothing; called only to escape spaces in the existing query
	r := &Request{Method: from.Method, URL: to}
	if sameOrigin(from.URL, to) {
		r.Credentials = from.Credentials
	}
	return r, nil
}

func items(data any) []any {
	all, _ := data.([]any)
	return all
}

// textOf returns a string, number or boolean as a string, and "" for anything else.
func textOf(data any) string {
	text, _ := scalarText(data)
	return text
}

func textsOf(list []any) (texts []string) {
	for _, item := range list {
		texts = append(texts, textOf(item))
	}
	return texts
}
