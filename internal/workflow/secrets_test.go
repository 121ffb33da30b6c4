package workflow

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"
)

const password = `s3cr/t "+<pass>`

var granted = map[string]map[string]string{
	"shop":   {"username": "orders", "password": password, "token": "orders-s3cr-token", "pin": "73195"},
	"my-idp": {"authority": "https://idp/realm/", "client.id": "orders", "client.secret": password, "scopes": "a b"},
}

const useSecrets = "use: {secrets: [shop, my-idp]}\n"

// sent returns the request as it would be sent, with its credentials filled in from secrets.
func sent(t *testing.T, open *Request, secrets map[string]map[string]string) (*Request, *Access) {
	t.Helper()
	access, err := open.Credentials.Resolve(secrets, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	r, err := access.Apply(open)
	if err != nil {
		t.Fatal(err)
	}
	return r, access
}

func loggingIn(login string) string {
	return "endpoint: {uri: 'http://a/', authentication: {" + login + "}}"
}

// firstRequest returns the request of a call with these fields, after the run was saved and restored.
func firstRequest(t *testing.T, fields string) *Request {
	t.Helper()
	p := mustParse(t, header+useSecrets+"do: [a: {for: {in: [7]}, do: [b: {call: http, with: {method: get, "+fields+"}}]}]")
	r, _ := p.Start("run", Message{Data: []byte(`{"id":"order-1"}`)})
	r.Advance(time.Now)
	r, err := Restore(r.Save(), Compile)
	if err != nil {
		t.Fatal(err)
	}
	step := r.Advance(time.Now)
	if step.Fault != nil {
		t.Fatal(step.Fault)
	}
	return step.Effects[0].Request
}

func TestSecretsAreSentAndHidden(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ fields, want, masked string }{
		{loggingIn("bearer: {use: shop}"), "/ map[authorization:Bearer orders-s3cr-token]", "/ map[authorization:***]"},
		{loggingIn("basic: {use: shop}"), "/ map[authorization:" + basic("orders", password) + "]", "/ map[authorization:***]"},
		{loggingIn("basic: {username: me, password: '${ $secrets.shop.pin }'}"), "/ map[authorization:Basic bWU6NzMxOTU=]", "/ map[authorization:***]"},
		{loggingIn("basic: {username: orders, password: order-1}") + ", query: {p: order-1}", "/?p=order-1 map[authorization:" + basic("orders", "order-1") + "]", "/?p=*** map[authorization:***]"},
		{loggingIn("bearer: {token: written}"), "/ map[authorization:Bearer written]", "/ map[authorization:***]"},
		{"endpoint: 'http://a/', headers: {Authorization: Bearer written, B: written}", "/ map[authorization:Bearer written b:written]", "/ map[authorization:*** b:***]"},
		{loggingIn("bearer: {token: '${ .id }'}"), "/ map[authorization:Bearer order-1]", "/ map[authorization:Bearer order-1]"},
		{
			`endpoint: 'http://a/?x=1', query: {id: '${ .id }', key: '${ $secrets["shop"].password }'}`,
			"/?x=1&id=order-1&key=s3cr%2Ft+%22%2B%3Cpass%3E map[]", "/?x=1&id=order-1&key=*** map[]",
		},
		{
			`endpoint: 'http://a/', headers: {A: orders, B: '${ "\($item):" + $secrets.shop.token | @base64 }'}`,
			"/ map[a:orders b:NzpvcmRlcnMtczNjci10b2tlbg==]", "/ map[a:orders b:***]",
		},
		{
			`endpoint: 'http://a/', headers: '${ {a: .id, b: "orders", c: ("Key " + $secrets.shop.token)} | del(.b) }'`,
			"/ map[a:order-1 c:Key orders-s3cr-token]", "/ map[a:order-1 c:Key ***]",
		},
	} {
		r, access := sent(t, firstRequest(t, c.fields), granted)
		if got := fmt.Sprint(r.URL.RequestURI(), " ", r.Header); got != c.want || access.Mask.Text(got+" orders") != c.masked+" orders" {
			t.Errorf("%s:\n got %s, masked %s\nwant %s, masked %s", c.fields, got, access.Mask.Text(got+" orders"), c.want, c.masked)
		}
	}
}

func TestErrorsOfCredentialsHaveNoSecret(t *testing.T) {
	t.Parallel()
	for fields, want := range map[string]string{
		`endpoint: 'http://a', headers: {a: '${ $secrets.shop.token | tonumber }'}`:                                         "the reason may have a secret in it",
		`endpoint: 'http://a', headers: {a: '${ $secrets.shop.tokn }'}`:                                                     "$secrets.shop.tokn is null: the secret shop has the keys [password, pin, token, username]",
		`endpoint: 'http://a', headers: {a: '${ $secrets.shop.token + "\n" }'}`:                                             "the header a has a line break",
		`endpoint: 'http://a', query: '${ {($secrets.shop.token): [null]} }'`:                                               "query.*** has null",
		`endpoint: '${ $secrets.shop.token }'`:                                                                              "want a URL",
		`endpoint: '${ "http://a/" + $secrets["shop"].tokn }'`:                                                              "the endpoint needs the key tokn",
		`endpoint: '${ "http://a/" | "http://b/" + $secrets.shop.token }'`:                                                  "its result has another one",
		loggingIn("bearer: {use: my-idp}"):                                                                                  "the login needs the key token",
		loggingIn("oauth2: {authority: '${ $secrets.shop.token }', grant: client_credentials, client: {id: a, secret: b}}"): "must be a URL",
	} {
		open := firstRequest(t, fields)
		access, err := open.Credentials.Resolve(granted, time.Now)
		if err == nil {
			_, err = access.Apply(open)
		}
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cr") {
			t.Errorf("%s:\n got %v\nwant %s", fields, err, want)
		}
	}
}

func TestMistakesWithSecretsAreFoundAtLoad(t *testing.T) {
	t.Parallel()
	const client = "authority: 'http://idp', client: {id: a, secret: b}"
	for fields, want := range map[string]string{
		`endpoint: 'http://a', body: '${ $secrets.shop.token }'`:           "$secrets is only for",
		`endpoint: 'http://a/{$secrets.shop.token}'`:                       "a secret needs an expression",
		`endpoint: 'http://a', headers: {a: '${ $secrets.shp.token }'}`:    `use.secrets has no "shp"; did you mean "shop"?`,
		`endpoint: 'http://a', headers: {a: '${ $secrets[.name].token }'}`: "write the name of the secret out",
		`endpoint: 'http://a', headers: {a: '${ $secrets.my-idp.token }'}`: `write $secrets["my-idp"]`,
		loggingIn("basic: {use: other}"):                                   `use.secrets has no "other"`,
		loggingIn("oauth2: {grant: password, " + client + "}"):             "grant: is not supported: use client_credentials",
		loggingIn("oidc: {" + client + "}"):                                "grant: is required",
	} {
		_, err := Parse([]byte(header + useSecrets + "do: [a: {call: http, with: {method: get, " + fields + "}}]"))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s:\n got %v\nwant %s", fields, err, want)
		}
	}
}

func TestAMaskKeepsTheFormOfAnAnswer(t *testing.T) {
	t.Parallel()
	var m Mask
	for _, secret := range []string{password, "73195", "eu", "schlüssel"} {
		m.add(secret)
	}
	for body, want := range map[string]string{
		`{"b": 1, "a": "eu\n"}`:                             `{"b": 1, "a": "eu\n"}`,
		`{"got":"x \u00733cr\/t \"\u002B\u003cpass\u003e"}`: `{"got":"x ***"}`,
		`{"73195":[73195,1731950,18446744073709551615]}`:    `{"***":["***",1731950,18446744073709551615]}`,
		`"{\"p\":\"s3cr/t \\\"+<pass>\"}"`:                  `"{\"p\":\"***\"}"`,
		`<p>s3cr/t &#34;+&lt;pass&gt;</p>`:                  `<p>***</p>`,
		`&lt; s3cr/t &#34;&#43;&lt;pass&gt; &#; &`:          `&lt; *** &#; &`,
		`&auml;s3cr&#x2F;t &quot;+&lt;pass&gt;`:             `&auml;***`,
		`{"read as Latin-1": "schl\u00c3\u00bcssel"}`:       `{"read as Latin-1": "***"}`,
		"\xff " + password:                                  "\xff ***",
	} {
		if got := string(m.Body([]byte(body))); got != want {
			t.Errorf("%s: got %s, want %s", body, got, want)
		}
	}
}

func TestASecretIsHiddenWhicheverOfItsBytesAreEscaped(t *testing.T) {
	t.Parallel()
	var m Mask
	for _, secret := range []string{"Tr0ub&dor/3 x", "r0ub", "5%41/ü+"} {
		m.add(secret)
	}
	for body, want := range map[string]string{
		`%20Tr0ub%26dor/3%20x%20, %54r0ub&dor%2f3+x%2`: `%20***%20, ***%2`,
		`{"a":"100% Tr0ub%26dor\/3%20x"}`:              `{"a":"100% ***"}`,
		`["5%2541/%c3%BC+","5%41/%C3%BC%2B"]`:          `["***","***"]`,
		`Tr0u%26dor/3%20x+%`:                           `Tr0u%26dor/3%20x+%`,
	} {
		if got := string(m.Body([]byte(body))); got != want {
			t.Errorf("%s: got %s, want %s", body, got, want)
		}
	}
}

func TestASecretIsHiddenInEachSpellingOfItsLetters(t *testing.T) {
	t.Parallel()
	var m Mask
	for _, secret := range []string{"süß&sauer", "©2026", "key🔑"} {
		m.add(secret)
	}
	for _, spelling := range []string{
		"s&uuml;&szlig;&amp;sauer", "s&#252;&#xDF;&#38;sauer", "key&#128273;", // HTML entities
		"s\xfc\xdf&sauer", "s\xfc\xdf&amp;sauer", "s%FC%DF%26sauer", // written as Latin-1
		"sÃ¼Ã\u009f&amp;sauer", "s&Atilde;&frac14;&#195;&#159;&amp;sauer", "sÃ¼ÃŸ&sauer", // UTF-8 misread as Latin-1
	} {
		if got, want := m.Text("&eacute; "+spelling+" &euro;"+spelling), "&eacute; *** &euro;***"; got != want {
			t.Errorf("%q: got %q, want %q", spelling, got, want)
		}
	}
	// The secret "©2026" must not match half of the é in "é2026", although the second UTF-8 byte of é is © in Latin-1.
	if got, want := m.Text("&eacute;2026 &copy;2026."), "&eacute;*** ***."; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTokensAreAskedForAsTheLoginSays(t *testing.T) {
	t.Parallel()
	const (
		inline = "authority: 'http://idp', grant: client_credentials, "
		form   = "client_id=orders&client_secret=s3cr%2Ft+%22%2B%3Cpass%3E&grant_type=client_credentials&scope=a+b"
	)
	for _, c := range []struct{ login, discovery, answer, asked, want string }{
		{"oauth2: {use: my-idp}", "", `{"access_token":"t","expires_in":3600}`, "https://idp/realm/oauth2/token  " + form, "t 59m30s"},
		{"oidc: {use: my-idp}", "https://other/t", `{"access_token":"t","token_type":"Bearer","expires_in":"10"}`, "https://other/t  " + form, "t 5s"},
		{"oauth2: {use: my-idp}", "", `{"access_token":"t","token_type":"BearerToken"}`, "https://idp/realm/oauth2/token  " + form, "t 4m30s"},
		{"oauth2: {use: my-idp}", "", `{"access_token":"t","token_type":"Application Access Token"}`, "https://idp/realm/oauth2/token  " + form, "t 4m30s"},
		{"oauth2: {use: my-idp}", "", `{"access_token":"t","token_type":"DPoP"}`, "https://idp/realm/oauth2/token  " + form, "of the type Bearer"},
		{"oidc: {use: my-idp}", "http://idp/t", "", "", "the authority has TLS, and names a token_endpoint without"},
		{
			"oauth2: {" + inline + "endpoints: {token: /t}, client: {id: a, secret: 'b c', authentication: client_secret_basic}, audiences: [x, y]}", "",
			`{"access_token":"t"}`, "http://idp/t " + basic("a", "b+c") + " audience=x&audience=y&grant_type=client_credentials", "t 4m30s",
		},
		{
			"oauth2: {" + inline + "request: {encoding: application/json}, client: {id: a, secret: '${ $secrets.shop.pin }'}, audiences: [x]}", "",
			`{"error":"invalid_client","error_description":"73195 is wrong"}`,
			`http://idp/oauth2/token  {"audience":"x","client_id":"a","client_secret":"73195","grant_type":"client_credentials"}`,
			"idp/oauth2/token has answered 401 invalid_client *** is wrong",
		},
		{"oauth2: {use: my-idp}", "", `{"access_token":"t\r\nx: y"}`, "https://idp/realm/oauth2/token  " + form, "has no access_token"},
	} {
		_, access := sent(t, firstRequest(t, loggingIn(c.login)), granted)
		asked := ""
		token, err := access.FetchToken(func(r *Request) (*Outcome, error) {
			if r.URL.String() == "https://idp/realm/.well-known/openid-configuration" {
				return &Outcome{Status: 200, Message: Message{Data: []byte(`{"token_endpoint":"` + c.discovery + `"}`)}}, nil
			}
			asked = fmt.Sprint(r.URL, " ", r.Header["authorization"], " ", string(r.Body))
			status := map[bool]int{true: 401}[strings.Contains(c.answer, "error")]
			return &Outcome{Status: cmp.Or(status, 200), Message: Message{Data: []byte(c.answer)}}, nil
		})
		if got := fmt.Sprint(token.Text, " ", token.UseFor, " ", err); asked != c.asked || !strings.Contains(got, c.want) {
			t.Errorf("%s:\n got %s after %s\nwant %s after %s", c.login, got, asked, c.want, c.asked)
		}
	}
}

func TestAnIssuerThatIsNotTheAuthorityIsNoticed(t *testing.T) {
	t.Parallel()
	for issuer, want := range map[string]bool{"https://idp/realm": false, "https://idp/realm/": false, "https://idp/other": true, "": true} {
		_, access := sent(t, firstRequest(t, loggingIn("oidc: {use: my-idp}")), granted)
		_, err := access.FetchToken(func(*Request) (*Outcome, error) {
			return &Outcome{Status: 200, Message: Message{Data: []byte(`{"issuer":"` + issuer + `","token_endpoint":"https://idp/t","access_token":"t"}`)}}, nil
		})
		if _, isOther := access.OtherIssuer(); err != nil || isOther != want {
			t.Errorf("%q: got %t, %v", issuer, isOther, err)
		}
	}
}

func TestShownURL_KeepsTheNamesOfAPIsAndMasksTokens(t *testing.T) {
	const names = "/orders/1042/ORD-2026-0001/inv_00012345.pdf/2024-01/getUserProfile/chat.postMessage/v1beta/Account/pkg.OrderService/pro-1.5:generateContent"
	const tokens = "/T0AB12/x7GqPlmNop/aBcDeFgHiJkL/731942/4111-1111-1111-1111/bot123456:AAHdqTcvCH1/ann@example.com/qwertzuiopasdfghjkl"
	if got := ShownURL(&url.URL{Scheme: "https", Host: "h", Path: names + tokens}); got != "https://h"+names+strings.Repeat("/xxxxx", 8) {
		t.Error(got)
	}
	const path = names + "/Zx81Kq0PmN72"
	if got := MaskOfPath(&url.URL{RawQuery: "Zx81Kq0PmN7w"}, "/h?Zx81Kq0PmN7w").Text("/h?Zx81Kq0PmN7w"); got != "/h?***" {
		t.Errorf("a token that is the whole query is shown: %s", got)
	}
	if got := MaskOfPath(&url.URL{Path: path}, path).Text(path); got != names+"/***" {
		t.Errorf("an echo of the path becomes %s", got)
	}
}
