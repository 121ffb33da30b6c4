package workflow

import (
	"cmp"
	"errors"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Request is an HTTP request. Its method and header are valid, and its URL is absolute.
type Request struct {
	Method string
	URL    *url.URL
	Header map[string]string // names in lower case
	Body   []byte
	// Inserts lists the files to splice into Body, in order.
	Inserts []Insert
	// Credentials, if not nil, must be added when the request is sent.
	Credentials *Credentials

	files     fileSet
	computed  bool // the URL depends on the run's data
	hasAPIKey bool // the OpenAPI document declares one of the non-secret parameters as an API key
	fromTLS   bool // the OpenAPI document was fetched over https, possibly after a redirect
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
	if _, err := methodOf(method.text()); err != nil && method.isString() && !isExpression(method.data) {
		method.problem("%s", err.Detail)
	}
	for _, field := range []node{n.get("headers"), n.get("query")} {
		if !isExpression(field.data) {
			as[map[string]any](field, "an object or an expression")
		}
	}
	for name := range object(n.get("headers").data) {
		if err := checkField(strings.ToLower(name), ""); err != nil {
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
	for name, field := range object(n.get("headers").data) {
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
	uriVariable = regexp.MustCompile(`\{[^{}]*\}`)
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
	return endpoint{open, newCredentials(l, nil, headers, query), isExpression(text) || uriVariable.MatchString(text), origin}
}

func (c *compiler) allowHostsIn(text string) {
	for _, found := range writtenOrigin.FindAllStringSubmatch(text, -1) {
		if u, err := parseURL(found[1]); err == nil && !slices.Contains(c.program.Hosts, hostOf(u)) {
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
		} else if _, err := parseURL(uriVariable.ReplaceAllString(text, "1")); err != nil {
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
		return expressionError("the endpoint is %s, want a URL", kindOf(uri))
	}
	if _, written := e.uri.(literal); written {
		if text, err = expand(text, object(at.frame.Input.data)); err != nil {
			return err
		}
	}
	arguments["uri"] = text
	e.credentials.remember(at, arguments)
	return nil
}

// describe builds effect.Request from the arguments.
func (e endpoint) describe(effect *Effect, arguments map[string]any) (err error) {
	if effect.Request, err = newRequest(arguments, effect.files); err == nil {
		effect.Request.Credentials, effect.Request.computed = e.credentials.of(effect, arguments), e.computed
	}
	return err
}

// expand replaces each {name} in uri. Values are escaped, so they cannot break out of their path segment or query parameter.
func expand(uri string, values map[string]any) (string, error) {
	return replaceVariables(uri, func(name string, inQuery bool) (string, error) {
		data, given := values[name]
		text, _ := scalarText(data)
		switch {
		case !given || isComposite(data):
			return "", expressionError("{%s} in the endpoint needs a field of that name with a text or a number", name)
		case !inQuery && !isSegment(text):
			return "", expressionError("{%s} in the endpoint is empty, . or .., which only a query may have", name)
		}
		return escapeValue(text), nil
	})
}

// isSegment reports whether text is safe as a path segment. "", "." and ".." would address a different resource.
func isSegment(text string) bool { return text != "" && text != "." && text != ".." }

// escapeValue escapes a text for any part of a URL.
func escapeValue(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// replaceVariables replaces each {name} in a URI by the callback's result for that name.
func replaceVariables(uri string, value func(name string, inQuery bool) (string, error)) (string, error) {
	if !strings.Contains(uri, "{") {
		return uri, nil
	}
	var replaced strings.Builder
	for inQuery := false; replaced.Len()+len(uri) <= maxRequestHead; {
		at := uriVariable.FindStringIndex(uri)
		if at == nil {
			return replaced.String() + uri, nil
		}
		inQuery = inQuery || strings.Contains(uri[:at[0]], "?")
		text, err := value(uri[at[0]+1:at[1]-1], inQuery)
		if err != nil {
			return "", err
		}
		replaced.WriteString(uri[:at[0]])
		replaced.WriteString(text)
		uri = uri[at[1]:]
	}
	return "", LimitError("the URL is longer than %d KiB", maxRequestHead>>10)
}

func (t httpCall) arguments(at *activation) (map[string]any, error) {
	with, err := at.fill(t.with, at.frame.Input)
	if err != nil {
		return nil, err
	}
	return object(with), t.endpoint.evaluate(at, object(with))
}

func (t httpCall) describe(e *Effect, arguments map[string]any) error {
	return t.endpoint.describe(e, arguments)
}

// maxRequestHead is the maximum combined size of a request's URL and headers, in bytes.
const maxRequestHead = 64 << 10

// newRequest builds a request from the arguments "method", "uri", "query", "headers" and "body".
func newRequest(arguments map[string]any, files fileSet) (*Request, error) {
	text := func(key string) string {
		s, _ := arguments[key].(string)
		return s
	}
	method, fault := methodOf(text("method"))
	if fault != nil {
		return nil, fault
	}
	r := &Request{Method: method, files: files}
	if r.URL, fault = parseURL(text("uri")); fault != nil {
		return nil, fault
	}
	query, err := queryOf(arguments["query"])
	if err != nil {
		return nil, err
	}
	addQuery(r.URL, query)
	if r.Header, err = headerOf(arguments["headers"]); err != nil {
		return nil, err
	}
	if err := r.checkHead(); err != nil {
		return nil, err
	}
	return r, r.setBody(arguments["body"])
}

func (r *Request) checkHead() error {
	size := len(r.URL.Path) + len(r.URL.RawQuery)
	for name, value := range r.Header {
		if err := checkField(name, value); err != nil {
			return err
		}
		size += len(name) + len(value)
	}
	if size > maxRequestHead {
		return LimitError("the URL and the headers are longer than %d KiB", maxRequestHead>>10)
	}
	return nil
}

func (r *Request) setBody(data any) (err error) {
	if data == nil {
		return nil
	}
	if f, err := r.files.find(data); err != nil {
		return err
	} else if f != nil {
		return r.setFile(f)
	}
	contentType := cmp.Or(r.Header["content-type"], "application/json")
	r.Header["content-type"] = contentType
	switch text, isScalar := scalarText(data); {
	case IsJSON(contentType):
		if r.Body, err = encodeWhole(data, "the body"); err != nil {
			return err
		}
	case mediaTypeOf(contentType) == multipartType && object(data) != nil:
		return r.setMultipart(object(data))
	case mediaTypeOf(contentType) == multipartType && !strings.Contains(strings.ToLower(contentType), "boundary"):
		return expressionError("the body is %s, but for %s it must be an object with the parts", kindOf(data), multipartType)
	case isScalar:
		r.Body = []byte(text)
	case mediaTypeOf(contentType) == formType:
		form, err := formOf(data, "body")
		if err != nil {
			return err
		}
		r.Body = []byte(form.join("&", formEscape(contentType, &err)))
		return err
	default:
		return expressionError("the body is %s, but for %.60s it must be a text", kindOf(data), contentType)
	}
	r.Body, err = inCharset(contentType, r.Body)
	return err
}

var methods = []string{"GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "QUERY"}

func methodOf(text string) (string, *Error) {
	if method := strings.ToUpper(text); slices.Contains(methods, method) {
		return method, nil
	}
	return "", expressionError("unknown method %.20q%s", text, hint(strings.ToUpper(text[:min(len(text), 20)]), methods))
}

func parseURL(text string) (*url.URL, *Error) {
	u, err := url.Parse(text)
	switch {
	case err != nil:
		return nil, expressionError("bad URL: %v", errors.Unwrap(err)) // unwrap to omit the URL, which may contain a password
	case u.User != nil:
		return nil, expressionError("a URL must have no password; use authentication.basic")
	case u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return nil, expressionError("want a URL that begins with http:// or https://, got %.60q", text)
	}
	return u, nil
}

// connectionFields are the headers that control framing and routing. A workflow cannot set them.
var connectionFields = []string{"host", "content-length", "transfer-encoding", "connection", "upgrade", "te", "trailer", "expect", "proxy-authorization"}

func checkField(name, value string) *Error {
	switch {
	case name == "" || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789!#$%&'*+-.^_`|~") != "":
		return expressionError("%.40q is not the name of a header", name)
	case slices.Contains(connectionFields, name):
		return expressionError("the header %s cannot be set", name)
	case strings.ContainsFunc(value, func(c rune) bool { return c < ' ' && c != '\t' || c == 0x7f }):
		return expressionError("the header %s has a line break or another control character", name)
	}
	return nil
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
		return nil, validationError("the answer has the content encoding %.40q, which is not supported: send Accept-Encoding: gzip, or take it with output: raw", coding)
	}
	content, err := o.content("the answer")
	if a.form != "response" {
		return content, err
	}
	sent := anyValues(sentHeader(o.Request))
	return map[string]any{
		"request":    map[string]any{"method": o.Request.Method, "uri": o.Request.URL.String(), "headers": sent},
		"statusCode": o.Status, "headers": anyValues(o.Header), "content": content,
	}, err
}

// sentHeader returns the request headers that a task may see: all except authorization.
func sentHeader(r *Request) map[string]string {
	header := maps.Clone(r.Header)
	delete(header, "authorization")
	return header
}
