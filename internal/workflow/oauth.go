package workflow

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// client fetches tokens with the OAuth 2.0 client credentials grant (RFC 6749, 4.4). docs/design/workflows.md explains
// why we do not use golang.org/x/oauth2.
type client struct {
	authority string
	discovery string            // URL of the OpenID discovery document; empty if discovery is not used
	fields    map[string]string // evaluated fields of the call's "authentication", keyed by path, such as "client.id"
	issuer    *string           // issuer from the discovery document; nil if that was not fetched
}

const (
	clientCredentials = "client_credentials"
	discoveryPath     = "/.well-known/openid-configuration"
	secretInHeader    = "client_secret_basic"
)

// clientChoices lists the supported values of some login fields. The first value is the default.
var clientChoices = map[string][]string{
	"grant":                 {clientCredentials},
	"client.authentication": {"client_secret_post", secretInHeader},
	"request.encoding":      {requests.FormType, "application/json"},
}

func (c *compiler) clientFields(n node, kind string) (fields objectTemplate) {
	known := []string{"authority", "grant", "client", "request", "scopes", "audiences", "issuers"}
	if kind == "oauth2" {
		known = append(known, "endpoints")
	}
	others := []string{"username", "password", "subject", "actor"}
	n.only(slices.Concat(known, others)...)
	for _, key := range others {
		n.get(key).refuse("leave it out, and use the grant " + clientCredentials)
	}
	who := n.need("client").only("id", "secret", "assertion", "authentication")
	who.get("assertion").refuse("use client.secret")
	c.checkURI(n.need("authority"))
	for _, field := range []struct {
		path string
		node
	}{
		{"authority", n.get("authority")},
		{"grant", n.need("grant")},
		{"client.id", who.need("id")},
		{"client.secret", who.need("secret")},
		{"client.authentication", who.get("authentication")},
		{"request.encoding", n.get("request").only("encoding").get("encoding")},
		{"endpoints.token", n.get("endpoints").only("token", "revocation", "introspection").get("token")},
		{"scopes", n.get("scopes")},
		{"audiences", n.get("audiences")},
		{"issuers", n.get("issuers")},
	} {
		if choices := clientChoices[field.path]; choices != nil && !isExpression(field.data) && !slices.Contains(choices, field.text()) {
			field.refuse("use " + strings.Join(choices, " or "))
		}
		fields = c.addField(fields, field.path, field.node)
	}
	return fields
}

func (r *resolution) setClient(l login, fields map[string]string) error {
	for path, choices := range clientChoices {
		if !slices.Contains(choices, cmp.Or(fields[path], choices[0])) {
			return ConfigurationError("the %s of the login must be %s", path, strings.Join(choices, " or "))
		}
	}
	if _, err := requests.ParseURL(fields["authority"]); err != nil { // do not return err: it quotes the value, which may be a misplaced secret
		return ConfigurationError("the authority of the login must be a URL with http:// or https://, and without a password")
	}
	// Strip the OIDC discovery path (/.well-known/...), because the workflow language's documentation includes it in "authority".
	authority, _, isDocument := strings.Cut(fields["authority"], discoveryPath)
	r.client = &client{authority: strings.TrimSuffix(authority, "/"), fields: fields}
	if isDocument && (l.kind == "oidc" || fields["endpoints.token"] == "") {
		r.client.discovery = fields["authority"]
	} else if l.kind == "oidc" {
		r.client.discovery = r.client.authority + discoveryPath
	}
	r.Mask.add(fields["client.secret"])
	if fields["client.authentication"] == secretInHeader {
		r.Mask.add(r.client.authorization())
	}
	return nil
}

func (c *client) authorization() string {
	return basic(url.QueryEscape(c.fields["client.id"]), url.QueryEscape(c.fields["client.secret"]))
}

// NeedsToken reports whether UseToken must be called before Apply.
func (a *Access) NeedsToken() bool { return a.client != nil }

// Identity returns a hash of the credentials, to tell whether two requests authenticate as the same user or client.
func (a *Access) Identity() [sha256.Size]byte {
	who := cmp.Or(a.client, new(client))
	return sha256.Sum256(fmt.Appendf(nil, "%q %q %q", who.fields, who.discovery, a.ownAuthorization()))
}

func (a *Access) ownAuthorization() string {
	if a.NeedsToken() {
		return ""
	}
	return a.authorization
}

// UseToken sets the bearer token that Apply adds to requests.
func (a *Access) UseToken(token string) {
	a.authorization = "Bearer " + token
	a.Mask.add(token)
}

// Token is an access token, and for how long it may be used.
type Token struct {
	Text   string
	UseFor time.Duration
}

const (
	maxToken = 16 << 10 // bytes
	// usualTokenLife is the lifetime assumed if the server does not specify one. A token is renewed tokenMargin before it
	// expires, or halfway through a short lifetime.
	usualTokenLife = 5 * time.Minute
	tokenMargin    = 30 * time.Second
)

// FetchToken fetches a token, using send for its requests. Errors from send are returned unchanged; all others are an *Error.
func (a *Access) FetchToken(send func(*Request) (*Outcome, error)) (Token, error) {
	c := a.client
	endpoint, err := a.tokenEndpoint(send)
	if err != nil {
		return Token{}, err
	}
	headers := map[string]any{"accept": "application/json", "content-type": cmp.Or(c.fields["request.encoding"], requests.FormType)}
	body := map[string]any{"grant_type": clientCredentials}
	if c.fields["client.authentication"] == secretInHeader {
		headers["authorization"] = c.authorization()
	} else {
		body["client_id"], body["client_secret"] = c.fields["client.id"], c.fields["client.secret"]
	}
	if scopes := strings.Fields(c.fields["scopes"]); len(scopes) > 0 {
		body["scope"] = strings.Join(scopes, " ")
	}
	var audiences []any
	for audience := range strings.FieldsSeq(c.fields["audiences"]) {
		audiences = append(audiences, audience)
	}
	if len(audiences) == 1 {
		body["audience"] = audiences[0]
	} else if len(audiences) > 1 {
		body["audience"] = audiences
	}
	answer, err := a.callAuthority(send, map[string]any{"method": "POST", "uri": endpoint, "headers": headers, "body": body})
	if err != nil {
		return Token{}, err
	}
	token, _ := answer["access_token"].(string)
	kind, _ := answer["token_type"].(string)
	if token == "" || len(token) > maxToken || requests.CheckField("authorization", token) != nil || !isBearer(kind) {
		return Token{}, authenticationError("the answer of the token endpoint has no access_token of the type Bearer")
	}
	if issuer, known := c.issuerOf(token); known && c.fields["issuers"] != "" && !c.lists(issuer) {
		return Token{}, authenticationError("the token is from %.200q, which is not among the issuers of the login", a.Mask.Text(issuer))
	}
	life := usualTokenLife
	text, _ := values.ScalarText(answer["expires_in"]) // some servers send the number as a string
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 0 {
		life = time.Duration(min(seconds, MaxLife.Seconds()) * float64(time.Second))
	}
	return Token{token, life - min(tokenMargin, life/2)}, nil
}

// issuerOf returns the iss claim of a JWT. Verifying the signature is left to the server that receives the token. For an opaque
// token, it returns the issuer from the discovery document.
func (c *client) issuerOf(token string) (issuer string, known bool) {
	if parts := strings.Split(token, "."); len(parts) == 3 {
		payload, _ := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
		if claims, _ := values.Decode(payload); values.Object(claims) != nil {
			return values.TextOf(values.Object(claims)["iss"]), true
		}
	}
	if c.issuer == nil {
		return "", false
	}
	return *c.issuer, true
}

// lists reports whether the authentication policy names issuer in its "issuers" field.
func (c *client) lists(issuer string) bool {
	return slices.ContainsFunc(strings.Fields(c.fields["issuers"]), func(listed string) bool {
		return strings.TrimSuffix(listed, "/") == strings.TrimSuffix(issuer, "/")
	})
}

func (a *Access) tokenEndpoint(send func(*Request) (*Outcome, error)) (string, error) {
	c := a.client
	if c.discovery == "" {
		return c.authority + "/" + strings.TrimPrefix(cmp.Or(c.fields["endpoints.token"], "/oauth2/token"), "/"), nil
	}
	answer, err := a.callAuthority(send, map[string]any{"method": "GET", "uri": c.discovery})
	if err != nil {
		return "", err
	}
	issuer, _ := answer["issuer"].(string)
	c.issuer = &issuer
	endpoint, _ := answer["token_endpoint"].(string)
	switch u, bad := requests.ParseURL(endpoint); {
	case bad != nil:
		return "", authenticationError("the authority names no token_endpoint")
	case u.Scheme == "http" && strings.HasPrefix(strings.ToLower(c.authority), "https:"):
		return "", authenticationError("the authority has TLS, and names a token_endpoint without")
	}
	return endpoint, nil
}

// OtherIssuer reports whether the discovery document names an issuer other than the authority URL. OpenID Connect Discovery (4.3)
// forbids that, but some providers do it by design. It also happens when a provider is called by its cluster-internal name.
func (a *Access) OtherIssuer() (issuer string, isOther bool) {
	c := a.client
	if c.issuer == nil || strings.TrimSuffix(*c.issuer, "/") == c.authority || c.lists(*c.issuer) {
		return "", false
	}
	return a.Mask.Text(*c.issuer), true
}

// callAuthority sends a request to the authorization server and returns the JSON object in the response.
func (a *Access) callAuthority(send func(*Request) (*Outcome, error), arguments map[string]any) (map[string]any, error) {
	r, err := requests.New(arguments, nil)
	if err != nil {
		return nil, err
	}
	o, err := send(callRequest(r))
	if err != nil {
		return nil, err
	}
	data, _ := values.Decode(o.Data) // ignore invalid JSON here: the caller then reports that fields are missing
	answer := values.Object(data)
	if o.Status > 299 {
		code, _ := answer["error"].(string)
		description, _ := answer["error_description"].(string)
		fault := authenticationError("%s", a.Mask.Text(strings.TrimSpace(
			fmt.Sprintf("%s%s has answered %d %s %s", r.URL.Host, shownPath(r.URL), o.Status, code, description))))
		if refused := o.Status == 400 || o.Status == 401 || o.Status == 403; !refused {
			// Report at least 500. Otherwise a catch could mistake the authorization server's 404 for a 404 from the called API.
			fault.Type, fault.Status = faults.StandardTypes+"communication", max(o.Status, 500)
		}
		return nil, fault
	}
	return answer, nil
}

func authenticationError(format string, args ...any) *Error {
	return faults.New(faults.StandardTypes+"authentication", 401, faults.NoToken, format, args...)
}

// isBearer reports whether a token_type means a bearer token. Apigee and eBay have names of their own for it.
func isBearer(kind string) bool {
	kind = strings.ToLower(kind)
	return kind == "" || kind == "bearer" || kind == "bearertoken" || strings.HasSuffix(kind, " access token")
}
