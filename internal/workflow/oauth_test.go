package workflow

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
)

func TestTheAuthorityMayBeItsDiscoveryDocumentAndTokensHaveAListedIssuer(t *testing.T) {
	t.Parallel()
	const document = "https://idp/realm" + discoveryPath
	jwt := func(claims string) string {
		return "e30." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".c2ln"
	}
	for _, c := range []struct{ kind, authority, issuers, token, want string }{
		{"oidc", document, "", "opaque", "[" + document + " https://idp/t] true <nil>"},
		{"oauth2", document + "?p=1", "'https://named'", "opaque", "[" + document + "?p=1 https://idp/t] false <nil>"},
		{"oidc", document, "'https://a'", "opaque", `the token is from "https://named"`},
		{"oauth2", "https://idp", "'https://a', 'https://b'", jwt(`{"iss":"https://b/"}`), "<nil>"},
		{"oidc", "https://idp", "'https://named'", jwt(`{"iss":"https://b"}`), `the token is from "https://b"`},
		{"oauth2", "https://idp", "'https://a'", jwt(`{}`), `the token is from ""`},
		{"oauth2", "https://idp", "'https://a'", "opaque", "<nil>"},
	} {
		login := c.kind + ": {authority: '" + c.authority + "', issuers: [" + c.issuers + "], grant: client_credentials, client: {id: a, secret: b}}"
		_, access := sent(t, firstRequest(t, loggingIn(login)), nil)
		var asked []string
		_, err := access.FetchToken(func(r *Request) (*Outcome, error) {
			asked = append(asked, r.URL.String())
			return &Outcome{Status: 200, Message: Message{Data: []byte(`{"issuer":"https://named","token_endpoint":"https://idp/t","access_token":"` + c.token + `"}`)}}, nil
		})
		if _, warns := access.OtherIssuer(); !strings.Contains(fmt.Sprint(asked, warns, err), c.want) {
			t.Errorf("%+v: got %v %t %v", c, asked, warns, err)
		}
	}
}
