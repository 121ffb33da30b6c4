package workflow

import (
	"cmp"
	"encoding/base64"
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// login describes how a call authenticates. The zero value means no authentication.
type login struct {
	kind string // basic, bearer, oauth2 or oidc
	// fields holds the login's settings, keyed by dotted paths such as client.id. If secret is set, they are read from that secret.
	fields objectTemplate
	secret string
}

// neededFields are the fields that each kind of login must have.
var neededFields = map[string][]string{
	"basic": {"username", "password"}, "bearer": {"token"},
	"oauth2": {"authority", "client.id", "client.secret"}, "oidc": {"authority", "client.id", "client.secret"},
}

func (c *compiler) login(n node) (l login) {
	const kinds = "basic, bearer, oauth2 and oidc"
	if n.get("use").given {
		if n = n.only("use").get("use").declared("authentications"); n.get("use").given {
			n.problem("want one of " + kinds)
			return l
		}
	}
	n.only("basic", "bearer", "digest", "oauth2", "oidc").get("digest").refuse("use one of " + kinds)
	if n.isObject() && len(values.Object(n.data)) != 1 {
		n.problem("want one of " + kinds)
	}
	for _, kind := range slices.Sorted(maps.Keys(neededFields)) {
		switch fields := n.get(kind); {
		case !fields.given:
		case fields.get("use").isString():
			l = login{kind: kind, secret: fields.only("use").get("use").text()}
			c.checkSecret(fields.get("use"), l.secret)
		case kind == "oauth2" || kind == "oidc":
			l = login{kind: kind, fields: c.clientFields(fields, kind)}
		default:
			l = login{kind: kind}
			for _, key := range neededFields[kind] {
				l.fields = c.addField(l.fields, key, fields.only(neededFields[kind]...).need(key))
			}
		}
	}
	return l
}

// addField compiles the login field at n and appends it to fields, if it is present.
func (c *compiler) addField(fields objectTemplate, path string, n node) objectTemplate {
	if !n.given {
		return fields
	}
	return append(fields, member{path, c.withSecrets(n)})
}

// logIn sets the authorization header value or, for OAuth 2.0 and OIDC, the client that will fetch a token.
func (r *resolution) logIn(l login) error {
	if l.kind == "" {
		return nil
	}
	fields, err := r.fieldsOf(l)
	if err != nil {
		return err
	}
	switch l.kind {
	case "basic":
		r.authorization = basic(fields["username"], fields["password"])
	case "bearer":
		r.authorization = "Bearer " + fields["token"]
	default:
		return r.setClient(l, fields)
	}
	if !r.Mask.IsEmpty() || l.secret != "" || readsSecrets(l.fields) {
		r.Mask.add(r.authorization)
	}
	return nil
}

func basic(username, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(username+":"+password))
}

// fieldsOf evaluates the authentication settings in l to strings. List items are joined with spaces.
func (r *resolution) fieldsOf(l login) (map[string]string, error) {
	if l.secret != "" {
		return r.fieldsInSecret(l)
	}
	data, err := r.at.fill(l.fields, r.input)
	if err != nil {
		return nil, err
	}
	if _, err := newValue(data, "the login"); err != nil {
		return nil, err
	}
	fields := map[string]string{}
	for _, m := range l.fields {
		field := values.Object(data)[m.key]
		_, written := m.template.(literal)
		if text, _ := values.ScalarText(field); isCredential(m.key, text) {
			if written {
				r.Mask.add(text)
			}
			if err := r.hide(m.template, field); err != nil {
				return nil, err
			}
		}
		parts := []any{field}
		if list, isList := field.([]any); isList && (m.key == "scopes" || m.key == "audiences" || m.key == "issuers") {
			parts = list
		}
		texts := make([]string, len(parts))
		for i, part := range parts {
			var isScalar bool
			if texts[i], isScalar = values.ScalarText(part); !isScalar {
				return nil, faults.ExpressionError("the %s of the login is %s, want a text", m.key, values.KindOf(part))
			}
		}
		fields[m.key] = strings.Join(texts, " ")
		if written && m.key == "authority" {
			if fields[m.key], err = requests.Expand(fields[m.key], values.Object(r.input.data)); err != nil {
				return nil, err
			}
		}
	}
	return fields, nil
}

func (r *resolution) fieldsInSecret(l login) (_ map[string]string, err error) {
	fields := r.secrets[l.secret]
	for _, key := range neededFields[l.kind] {
		if _, given := fields[key]; !given {
			err = cmp.Or(err, error(r.lacks(l.secret, "the login needs the key "+key)))
		} else if isCredential(key, fields[key]) {
			r.Mask.add(fields[key])
		}
	}
	return fields, err
}

// keyAsName is a length in bytes. A username at least this long is assumed to be an API key, and is masked.
const keyAsName = 20

// isCredential reports whether an authentication setting is confidential, and must be masked in responses. Names, URLs and scopes are not:
// masking a common word such as "orders" would corrupt normal responses.
func isCredential(path, text string) bool {
	return path == "password" || path == "token" || path == "client.secret" || path == "username" && len(text) >= keyAsName
}
