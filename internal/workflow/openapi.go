package workflow

import (
	"fmt"
	"net/url"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/openapi"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Operation is a call to an OpenAPI operation, with its parameters and credentials.
type Operation struct {
	call        openapi.Operation
	credentials *Credentials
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
	arguments := values.Object(with)
	if parameters := arguments["parameters"]; parameters != nil && values.Object(parameters) == nil {
		return nil, faults.ExpressionError("parameters is %s, want an object", values.KindOf(parameters))
	}
	t.login.remember(at, arguments)
	arguments["method"] = "GET"
	return arguments, t.document.evaluate(at, arguments)
}

func (t openAPICall) describe(e *Effect, arguments map[string]any) error {
	call := openapi.Operation{Parameters: values.Object(arguments["parameters"]), Files: e.files, HasCredentials: t.login != nil}
	call.ID, _ = arguments["operationId"].(string)
	for _, m := range t.login.parameters() {
		call.Secrets = append(call.Secrets, m.key)
	}
	e.Operation = &Operation{call, t.login.of(e, arguments)}
	return t.document.describe(e, arguments)
}

func (t openAPICall) result(_ map[string]any, o *Outcome) (any, error) { return t.answers.result(o) }

// Document is a parsed OpenAPI document. It is immutable.
type Document struct{ *openapi.Document }

// ParseDocument reads a document in JSON or YAML that was fetched from a URL. The error is an *Error.
func ParseDocument(text []byte, from *url.URL) (*Document, error) {
	d, err := openapi.Parse(text, from)
	if err != nil {
		return nil, err
	}
	return &Document{d}, nil
}

// Request returns the request for an operation, with its credentials. The error is an *Error.
func (d *Document) Request(o *Operation) (*Request, error) {
	built, err := d.Document.Request(&o.call)
	if err != nil {
		return nil, err
	}
	r := callRequest(built.Request)
	r.Credentials, r.hasAPIKey, r.fromTLS = o.credentials.placed(built.SecretsIn), built.HasAPIKey, built.FromTLS
	return r, nil
}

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
		to, _ = requests.ParseURL(to.String())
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
	requests.AddQuery(to, "") // adds nothing; called only to escape spaces in the existing query
	r := &Request{Method: from.Method, URL: to}
	if sameOrigin(from.URL, to) {
		r.Credentials = from.Credentials
	}
	return r, nil
}
