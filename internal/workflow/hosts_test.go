package workflow

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
)

func TestAWildcardAdmitsOnlyNames(t *testing.T) {
	t.Parallel()
	allowed := []string{"*.shop.example", "api.example:8080", "*.2.7", "[2001:db8::1]:81", "192.0.2.1"}
	for text, want := range map[string]bool{
		"https://A.b.Shop.example": true, "http://bücher.shop.example": true, "http://API.example:8080": true,
		"http://[2001:DB8::1]:81": true, "http://192.0.2.1": true,

		"https://shop.example": false, "https://workshop.example": false, "https://a.shop.example.other": false,
		"https://a.shop.example:8080": false, "http://api.example": false, "http://apİ.example:8080": false,
		"http://[2001:db8::2%25.shop.example]": false, "http://[2001:db8::2%2525.shop.example]": false,
		"http://[2001:db8::1%25a]:81": false, "http://a%25b.shop.example": false, "http://other／.shop.example": false,
		"http://*.shop.example": false, "http://192.0.2.7": false, "http://[::ffff:192.0.2.7]": false,
	} {
		u, err := requests.ParseURL(text)
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if got := Allows(allowed, u); got != want {
			t.Errorf("%s: got %t", text, got)
		}
	}
}

func TestADocumentNamesItsServerOnlyIfTheAuthorHasChosenIt(t *testing.T) {
	t.Parallel()
	const login = ", authentication: {bearer: {use: shop}}"
	const apiKey = `"security":[{"k":[]}],"components":{"securitySchemes":{"k":{"type":"apiKey","in":"query","name":"key"}}},`
	for _, c := range []struct{ document, more, names, want string }{
		{"https://docs/a", login, `"servers":[{"url":"/v1"}]`, "true <nil>"},
		{"https://docs/a", login, `"servers":[{"url":"https://other"}]`, "sidestep.dev/allow-hosts: ['other:443']"},
		{"http://docs/a", login, `"servers":[{"url":"http://docs:81"}]`, "sidestep.dev/allow-hosts: ['docs:81']"},
		{"http://docs:81/a", login, `"servers":[{"url":"http://DOCS:81/v1"}]`, "true <nil>"},
		{"https://docs/a", ", parameters: {key: '${ $secrets.shop.key }'}", `"servers":[{"url":"https://other"}]`, "gets no secret"},
		{"https://docs/a", ", parameters: {Authorization: Bearer hush}", `"servers":[{"url":"https://other"}]`, "gets no secret"},
		{"https://docs/a", ", parameters: {key: hush}", apiKey + `"servers":[{"url":"https://other"}]`, "gets no secret"},
		{"https://docs/a", ", parameters: {key: plain}", `"servers":[{"url":"https://other"}]`, "false <nil>"},
		{"https://docs/a", "", apiKey + `"servers":[{"url":"https://other"}]`, "false <nil>"},
		{"${ .url }", login, `"servers":[{"url":"https://listed"}]`, "true <nil>"},
		{"${ .url }", login, `"servers":[{"url":"https://other"}]`, "the server other is not allowed"},
		{"${ .url }", "", `"swagger":"2.0","host":"other"`, "the server other is not allowed"},
		{"https://docs/{name}", login, `"servers":[{"url":"//other"}]`, "the server other is not allowed"},
		{"https://docs/a", login, `"servers":[{"url":"http://listed"}]`, "which gets no login"},
		{"https://docs/a", ", parameters: {key: hush}", apiKey + `"servers":[{"url":"http://listed"}]`, "which gets no login"},
		{"https://docs/a", ", parameters: {Authorization: Bearer hush}", `"servers":[{"url":"http://listed"}]`, "which gets no login"},
		{"https://docs/a", login, `"swagger":"2.0","schemes":["http"]`, "which gets no login"},
		{"https://docs/a", "", `"servers":[{"url":"http://other"}]`, "if that is meant, add it"},
		{"https://docs/a", "", `"servers":[{"url":"http://listed"}]`, "true <nil>"},
	} {
		p := mustParse(t, header+useSecrets+"do: [a: {call: openapi, with: {document: {endpoint: '"+c.document+"'}, operationId: pay"+c.more+"}}]")
		run, _ := p.Start("run", Message{Data: []byte(`{"url":"https://docs/a","name":"a"}`)})
		e := run.Advance(time.Now).Effects[0]
		d, err := ParseDocument([]byte(`{`+c.names+`,"paths":{"/pay":{"post":{"operationId":"pay",
			"parameters":[{"name":"key","in":"query"},{"name":"Authorization","in":"header"}]}}}}`), e.Request.URL)
		if err != nil {
			t.Fatal(err)
		}
		r, err := d.Request(e.Operation)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(CheckServer(append(p.Hosts, "docs", "listed"), e.Request, r)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
