package workflow

import (
	"cmp"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Request is the HTTP request of a call. Its method and header are valid, and its URL is absolute.
type Request struct {
	Method string
	URL    *url.URL
	Header map[string]string // names in lower case
	Body   []byte
	// Inserts lists the files to splice into Body, in order.
	Inserts []requests.Insert
	// Credentials, if not nil, must be added when the request is sent.
	Credentials *Credentials

	computed  bool // the URL depends on the run's data
	hasAPIKey bool // the OpenAPI document declares one of the non-secret parameters as an API key
	fromTLS   bool // the OpenAPI document was fetched over https, possibly after a redirect
}

func callRequest(r *requests.Request) *Request {
	return &Request{Method: r.Method, URL: r.URL, Header: r.Header, Body: r.Body, Inserts: r.Inserts}
}

type httpCall struct {
	endpoint endpoint
	with     template // the method, body, headers and query, except the parts that read a secret
	answers  answerOptions
}

// answerOptions holds the "output" and "redirect" fields of a call.
type answerOptions struct {
	form     string
	redirect bool
}

type endpoint struct {
	uri         template
	credentials *credentialsTemplate // nil if the call has no credentials
	computed    bool                 // the uri is an expression, or has variables
	origin      string               // the scheme and host, if the uri names exactly one
}

func (c *compiler) httpCall(n node) body {
	n.only("method", "endpoint", "headers", "query", "body", "output", "redirect")
	method := n.need("method")
	if _, err := requests.MethodOf(method.text()); err != nil && method.isString() && !isExpression(method.data) {
		method.problem("%s", err.Detail)
	}
	for _, field := range []node{n.get("headers"), n.get("query")} {
		if !isExpression(field.data) {
			as[map[string]any](field, "an object or an expression")
		}
	}
	for name := range values.Object(n.get("headers").data) {
		if err := requests.CheckField(strings.ToLower(name), ""); err != nil {
			n.get("headers").get(name).problem("%s", err.Detail)
		}
	}
	with := c.fields(n, "method", "body")
	secretPart := func(key string) template {
		open, secret := splitSecret(c.withSecrets(n.get(key)))
		if open != nil {
			with = append(with, member{key, open})
		}
		return secret
	}
	to := c.endpoint(n.need("endpoint"), c.withSecrets, secretPart("headers"), secretPart("query"))
	for name, field := range values.Object(n.get("headers").data) {
		if text, _ := field.(string); strings.EqualFold(name, "authorization") && !isExpression(text) {
			to.credentials = cmp.Or(to.credentials, new(credentialsTemplate))
			to.credentials.written = append(to.credentials.written, text)
		}
	}
	return effectBody{httpCall{to, with, c.answerOptions(n)}}
}

// fields compiles the given keys of n into an object template, skipping those that are absent.
func (c *compiler) fields(n node, keys ...string) (t objectTemplate) {
	for _, key := range keys {
		if field := n.get(key); field.given {
			t = append(t, member{key, c.template(field)})
		}
	}
	return t
}

func (c *compiler) answerOptions(n node) answerOptions {
	return answerOptions{n.get("output").oneOf("content", "response", "raw"), n.get("redirect").boolean()}
}

var (
	// nestedVariable matches a URI variable that is a dotted path, such as {a.b}.
	nestedVariable = regexp.MustCompile(`\{\w*\.[\w.]+\}`)
	// writtenOrigin finds the scheme and host at the beginning of a URI, or of a string in an expression.
	writtenOrigin = regexp.MustCompile(`(?i)(?:^|")(https?://[\w.:\[\]-]+)(?:[/?"]|$)`)
)

// endpoint compiles a call's URI and authentication. Pass the headers and query parameters that use secrets, or nil if there are none.
func (c *compiler) endpoint(n node, compile func(node) template, headers, query template) endpoint {
	uri, l := n, login{}
	if n.isObject() {
		uri, l = n.only("uri", "authentication").need("uri"), c.login(n.get("authentication"))
	}
	c.checkURI(uri)
	text, _ := uri.data.(string)
	open := compile(uri)
	if secret, isExpression := open.(*expression); isExpression && secret.secrets != nil {
		return endpoint{literal{placeholderOf(secret)}, newCredentials(l, secret, headers, query), true, ""}
	}
	origin := ""
	if found := writtenOrigin.FindAllStringSubmatch(c.withEnvSpeltOut(text), 2); len(found) == 1 {
		origin = found[0][1]
	}
	return endpoint{open, newCredentials(l, nil, headers, query), isExpression(text) || requests.URIVariable.MatchString(text), origin}
}

func (c *compiler) allowHostsIn(text string) {
	for _, found := range writtenOrigin.FindAllStringSubmatch(text, -1) {
		if u, err := requests.ParseURL(found[1]); err == nil && !slices.Contains(c.program.Hosts, hostOf(u)) {
			c.program.Hosts = append(c.program.Hosts, hostOf(u))
		}
	}
}

// checkURI validates uri, and adds the hosts that appear literally in it to the allowed hosts.
func (c *compiler) checkURI(uri node) {
	text := as[string](uri, "a URL")
	c.allowHostsIn(c.withEnvSpeltOut(text))
	c.checkEnvAsURL(uri)
	if uri.isString() && !isExpression(text) {
		if strings.Contains(text, "${") {
			uri.problem(`an expression must be the whole value: write {name} for a field of the input, or ${ "http://host/\(.name)" }`)
		} else if strings.Contains(text, "{"+secretsVariable) {
			uri.problem(`a secret needs an expression, such as ${ "https://host/\($secrets.shop.path)" }`)
		} else if strings.HasPrefix(text, envVariable) || strings.Contains(text, "{"+envVariable+".") {
			uri.problem(`$env needs an expression, such as ${ $env.SHOP + "/orders/\(.id | @uri)" }`)
		} else if nested := nestedVariable.FindString(text); nested != "" {
			uri.problem(`%s names no field at the top of the input: choose its object with input.from, or write ${ "http://host/\(.a.b | @uri)" }`, nested)
		} else if _, err := requests.ParseURL(requests.URIVariable.ReplaceAllString(text, "1")); err != nil {
			uri.problem("%s", err.Detail)
		}
	}
}

// evaluate computes the endpoint's URL and stores it in arguments["uri"]. It also stores the variables needed to compute the credentials
// later.
func (e endpoint) evaluate(at *activation, arguments map[string]any) error {
	uri, err := at.fill(e.uri, at.frame.Input)
	if err != nil {
		return err
	}
	text, isText := uri.(string)
	if !isText {
		return faults.ExpressionError("the endpoint is %s, want a URL", values.KindOf(uri))
	}
	if _, written := e.uri.(literal); written {
		if text, err = requests.Expand(text, values.Object(at.frame.Input.data)); err != nil {
			return err
		}
	}
	arguments["uri"] = text
	e.credentials.remember(at, arguments)
	return nil
}

// describe builds effect.Request from the arguments.
func (e endpoint) describe(effect *Effect, arguments map[string]any) error {
	r, err := requests.New(arguments, effect.files)
	if err == nil {
		effect.Request = callRequest(r)
		effect.Request.Credentials, effect.Request.computed = e.credentials.of(effect, arguments), e.computed
	}
	return err
}

func (t httpCall) arguments(at *activation) (map[string]any, error) {
	with, err := at.fill(t.with, at.frame.Input)
	if err != nil {
		return nil, err
	}
	return values.Object(with), t.endpoint.evaluate(at, values.Object(with))
}

func (t httpCall) describe(e *Effect, arguments map[string]any) error {
	return t.endpoint.describe(e, arguments)
}

func (t httpCall) result(_ map[string]any, o *Outcome) (any, error) { return t.answers.result(o) }

func (a answerOptions) result(o *Outcome) (any, error) {
	highest := 299
	if a.redirect {
		highest = 399
	}
	if err := o.refusal(highest); err != nil {
		return nil, err
	}
	if a.form == "raw" {
		return o.raw(), nil
	}
	switch coding := o.Header["content-encoding"]; {
	case !IsOtherCompression(coding):
	// Only workflow tests reach this case. In production, the file store has already rejected the unsupported compression.
	case o.File != nil && o.File.Size > 0:
		return nil, EncodingError(coding)
	case len(o.Data) > 0:
		return nil, faults.ValidationError("the answer has the content encoding %.40q, which is not supported: send Accept-Encoding: gzip, or take it with output: raw", coding)
	}
	content, err := o.content("the answer")
	if a.form != "response" {
		return content, err
	}
	// Copy the request's strings, because they may be parts of larger ones, and Run.tidy leaves an answer as it is.
	request := values.DeepCopy(map[string]any{"method": o.Request.Method, "uri": o.Request.URL.String(), "headers": anyValues(sentHeader(o.Request))})
	return map[string]any{"request": request, "statusCode": o.Status, "headers": anyValues(o.Header), "content": content}, err
}

// sentHeader returns the request headers that a task may see: all except authorization.
func sentHeader(r *Request) map[string]string {
	header := maps.Clone(r.Header)
	delete(header, "authorization")
	return header
}
