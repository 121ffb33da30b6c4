package workflow

import (
	"cmp"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/jq"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// A run's state never contains a secret. The parts of a call that may read secrets stay unevaluated until the request is sent:
//
//	Request.Credentials --Resolve(secrets)--> Access --Apply--> the request that is sent
//	                                            '-----Mask----> the response, with secrets hidden

const secretsVariable = "$secrets"

var (
	secretName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9.-]{0,251}[a-zA-Z0-9])?$`)
	// secretMention matches $secrets, and captures the secret's name if it is a literal.
	secretMention = regexp.MustCompile(`\$secrets\b(?:\.([a-zA-Z_]\w*)|\.?\[?\s*"([^"\\]+)")?`)
	// dashedSecret matches a secret name with a dash, which jq would parse as a subtraction.
	dashedSecret = regexp.MustCompile(`\$secrets\.(\w+-[\w-]+)`)
)

func (c *compiler) declareSecrets(n node) {
	for _, item := range n.items() {
		if name := item.text(); item.isString() && !secretName.MatchString(name) {
			item.problem("want a name of letters, digits, '-' and '.', as a Secret of Kubernetes has")
		}
		c.program.Secrets = append(c.program.Secrets, item.text())
	}
}

// checkSecret records a problem at n if name is not declared in use.secrets.
func (c *compiler) checkSecret(n node, name string) {
	if !slices.Contains(c.program.Secrets, name) {
		n.problem("use.secrets has no %.40q%s", name, faults.Hint(name, c.program.Secrets))
	}
}

// secretsOf returns the names of the secrets that the expression at n reads.
func (c *compiler) secretsOf(n node, e *expression) (names []string) {
	if !slices.Contains(e.Variables, secretsVariable) {
		return nil
	}
	if !c.inCredentials {
		n.problem("$secrets is only for the authentication, headers and query of a call, the endpoint of call: http and the parameters of call: openapi, which are not stored with the run")
		return nil
	}
	for _, found := range secretMention.FindAllStringSubmatch(e.Text, -1) {
		name := cmp.Or(found[1], found[2])
		if name == "" {
			n.problem(`write the name of the secret out, as in $secrets.shop.token or $secrets["my-shop"].token`)
			return nil
		}
		c.checkSecret(n, name)
		names = append(names, name)
	}
	return names
}

// withSecrets compiles a template in which $secrets is allowed.
func (c *compiler) withSecrets(n node) template {
	c.inCredentials = true
	defer func() { c.inCredentials = false }()
	return c.template(n)
}

func expressionsOf(t template) (all []*expression) {
	switch t := t.(type) {
	case *expression:
		return []*expression{t}
	case listTemplate:
		for _, item := range t {
			all = append(all, expressionsOf(item)...)
		}
	case objectTemplate:
		for _, m := range t {
			all = append(all, expressionsOf(m.template)...)
		}
	}
	return all
}

func readsSecrets(t template) bool {
	return slices.ContainsFunc(expressionsOf(t), func(e *expression) bool { return e.secrets != nil })
}

// splitSecret returns the fields of an object's template that read no secret, and the fields that do. Either may be nil.
func splitSecret(t template) (open, secret template) {
	members, isObject := t.(objectTemplate)
	switch {
	case !readsSecrets(t):
		return t, nil
	case !isObject:
		return nil, t
	}
	return slices.DeleteFunc(slices.Clone(members), func(m member) bool { return readsSecrets(m.template) }),
		slices.DeleteFunc(slices.Clone(members), func(m member) bool { return !readsSecrets(m.template) })
}

// credentialsTemplate holds a request's login, and those parts of its URL, headers and query that read secrets.
type credentialsTemplate struct {
	login          login
	uri            *expression
	headers, query template
	written        []string // literal authorization headers in the definition; already in the request, listed here for masking

	secrets, variables []string // names of the secrets and variables that the templates read
}

// newCredentials builds a credentialsTemplate. It returns nil if all arguments are empty.
func newCredentials(l login, uri *expression, headers, query template) *credentialsTemplate {
	if l.kind == "" && uri == nil && headers == nil && query == nil {
		return nil
	}
	t := &credentialsTemplate{login: l, uri: uri, headers: headers, query: query}
	if l.secret != "" {
		t.secrets = []string{l.secret}
	}
	all := expressionsOf(listTemplate{l.fields, headers, query})
	if uri != nil {
		all = append(all, uri)
	}
	for _, e := range all {
		t.secrets, t.variables = append(t.secrets, e.secrets...), append(t.variables, e.Variables...)
	}
	slices.Sort(t.secrets)
	t.secrets = slices.Compact(t.secrets)
	t.variables = slices.DeleteFunc(t.variables, func(name string) bool { return name == secretsVariable || name == jq.MeterVariable })
	return t
}

// remember saves the variables that the credentials need in a call's arguments, because credentials are evaluated only when the call is
// sent. It does nothing if t is nil.
func (t *credentialsTemplate) remember(at *activation, arguments map[string]any) {
	if t == nil {
		return
	}
	for _, name := range t.variables {
		arguments[name] = at.lookUp(name)
	}
}

// of returns the Credentials for the call e, or nil if t is nil. It restores the jq variables that t.remember saved in arguments.
func (t *credentialsTemplate) of(e *Effect, arguments map[string]any) *Credentials {
	if t == nil {
		return nil
	}
	c := &Credentials{template: t, input: e.frame.Input.data}
	for _, name := range t.variables {
		c.scope = c.scope.with(name, arguments[name])
	}
	return c
}

// Credentials are the parts of a Request that are evaluated only at send time. A Credentials value is immutable.
type Credentials struct {
	template *credentialsTemplate
	input    any
	scope    scope
}

// Secrets returns the names of the secrets that Resolve needs.
func (c *Credentials) Secrets() []string { return c.template.secrets }

// Access holds the resolved Credentials for one attempt at a request.
type Access struct {
	// Mask hides the secrets that the attempt sends.
	Mask Mask

	authorization string
	header        map[string]string
	url           *url.URL // nil unless the URL contains a secret
	query         string
	client        *client // nil unless the login needs an OAuth token
}

// resolution is the state of one Resolve.
type resolution struct {
	Access
	at      activation
	input   *value
	secrets map[string]map[string]string
}

// Resolve evaluates the credentials. secrets maps each secret's name to its keys and values. The error is an *Error.
func (c *Credentials) Resolve(secrets map[string]map[string]string, clock func() time.Time) (*Access, error) {
	all := make(map[string]any, len(secrets))
	for name, keys := range secrets {
		all[name] = anyValues(keys)
	}
	run := &Run{meter: jq.Meter{Meter: meter.New(clock, nil)}}
	r := &resolution{at: activation{Run: run, scope: c.scope.with(secretsVariable, all)}, input: &value{data: c.input}, secrets: secrets}
	if err := r.resolve(c.template); err != nil {
		return nil, r.Mask.InError(err)
	}
	return &r.Access, nil
}

func (r *resolution) resolve(t *credentialsTemplate) error {
	if err := r.logIn(t.login); err != nil {
		return err
	}
	headers, err := r.fill(t.headers, "headers")
	if err != nil {
		return err
	}
	if r.header, err = requests.HeaderOf(headers); err != nil {
		return err
	}
	if _, given := r.header["content-type"]; given { // too late to set the content type: the body is already encoded
		return faults.ExpressionError("the header content-type cannot come from an expression with $secrets; write it as a field of its own")
	}
	r.Mask.add(r.header["authorization"])
	for _, text := range t.written {
		r.Mask.add(text)
	}
	query, err := r.fill(t.query, "query")
	if err != nil {
		return err
	}
	if r.query, err = requests.QueryOf(query); err != nil || t.uri == nil {
		return err
	}
	return r.resolveURL(t.uri)
}

// fill evaluates a template for headers or a query. Any secrets in the result are added to r.Mask. A nil t yields nil.
func (r *resolution) fill(t template, what string) (any, error) {
	if t == nil {
		return nil, nil
	}
	data, err := r.at.fill(t, r.input)
	if err != nil {
		return nil, err
	}
	if _, err := newValue(data, what); err != nil {
		return nil, err
	}
	return data, r.hide(t, data)
}

// hide adds to r.Mask the parts of data that came from secrets. data is the result of evaluating t.
func (r *resolution) hide(t template, data any) (err error) {
	switch t := t.(type) {
	case listTemplate:
		for i, item := range t {
			err = cmp.Or(err, r.hide(item, values.Items(data)[i]))
		}
	case objectTemplate:
		for _, m := range t {
			err = cmp.Or(err, r.hide(m.template, values.Object(data)[m.key]))
		}
	case *expression:
		if t.secrets == nil {
			return nil
		}
		if data == nil { // reject null; otherwise a misspelt key would send the request without the secret
			return r.lacks(t.secrets[0], t.Text+" is null")
		}
		if text, isScalar := values.ScalarText(data); isScalar {
			r.Mask.add(text)
		}
		r.hideWithin(string(values.Encode(data)), t.secrets)
	}
	return err
}

// hideWithin searches the JSON being sent for the values of the named secrets, and adds those it finds to r.Mask. It searches for long
// values first and removes each match. Otherwise, sending the token "shop-1234" would also mask an unsent value "shop".
func (r *resolution) hideWithin(sent string, names []string) {
	var values []string
	for _, name := range names {
		values = slices.AppendSeq(values, maps.Values(r.secrets[name]))
	}
	slices.SortFunc(values, func(a, b string) int { return len(b) - len(a) })
	for _, secret := range values {
		if escaped := inJSON(secret); secret != "" && strings.Contains(sent, escaped) {
			r.Mask.add(secret)
			sent = strings.ReplaceAll(sent, escaped, "\n")
		}
	}
}

// lacks returns the error for a secret that is missing a required key.
func (r *resolution) lacks(secret, what string) *Error {
	return ConfigurationError("%.100s: the secret %s has the keys [%s]", what, secret, strings.Join(slices.Sorted(maps.Keys(r.secrets[secret])), ", "))
}

// Apply returns a copy of the given request with the credentials added. Any error is an *Error.
func (a *Access) Apply(open *Request) (*Request, error) {
	u, err := a.urlFor(open)
	if err != nil {
		return nil, err
	}
	r := *open
	r.URL, r.Header, r.Credentials = &u, map[string]string{}, nil
	if a.authorization != "" {
		r.Header["authorization"] = a.authorization
	}
	maps.Copy(r.Header, open.Header)
	maps.Copy(r.Header, a.header)
	requests.AddQuery(&u, a.query)
	if err := (&requests.Request{URL: r.URL, Header: r.Header}).CheckHead(); err != nil {
		return nil, a.Mask.InError(err)
	}
	return &r, nil
}
