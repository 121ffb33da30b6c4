package workflow

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"
)

func callWithParameters(parameters string) string {
	return header + useSecrets + "do: [a: {call: openapi, with: {document: {endpoint: 'http://a/api'}, operationId: it, parameters: " + parameters + "}}]"
}

func TestSecretsInParametersOfOperations(t *testing.T) {
	t.Parallel()
	d, err := ParseDocument([]byte(`openapi: 3.1.0
security: [{h: [], q: [], c: []}]
components: {securitySchemes: {h: {type: apiKey, in: header, name: X-Key}, q: {type: apiKey, in: query, name: key}, c: {type: apiKey, in: cookie, name: session}}}
paths: {/p: {post: {operationId: it, parameters: [{name: pin, in: header, required: true}], requestBody: {content: {application/json: {}}}}}}
`), &url.URL{Scheme: "http", Host: "a"})
	if err != nil {
		t.Fatal(err)
	}
	const token, pin = `'${ $secrets.shop.token }'`, `pin: '${ $secrets.shop.pin }'`
	for parameters, want := range map[string]string{
		"{X-Key: " + token + ", pin: 1, n: '${ .id }'}": `/p map[content-type:application/json pin:1 x-key:orders-s3cr-token] {"n":"order-1"}`,
		"{key: " + token + ", pin: 1}":                  "/p?key=orders-s3cr-token map[pin:1] ",
		"{key: " + token + ", " + pin + "}":             "/p?key=orders-s3cr-token map[pin:73195] ",
		"{key: " + token + "}":                          "needs the parameter pin",
		"{session: " + token + ", pin: 1}":              "only a header or the query can carry; the operation it has it in: cookie. Use call: http",
		"{x-key: " + token + ", pin: 1}":                "/p map[pin:1 x-key:orders-s3cr-token] ",
		"{X-Kay: " + token + ", pin: 1}":                `no header, query parameter or API key of that name; did you mean "X-Key"?`,
	} {
		p := mustParse(t, callWithParameters(parameters))
		if !HasSecretParameter(p.Text) {
			t.Errorf("%s: older dispatchers would get this definition", parameters)
		}
		r, _ := p.Start("run", Message{Data: []byte(`{"id":"order-1"}`)})
		r.Advance(time.Now)
		r, err := Restore(r.Save(), Compile)
		if err != nil {
			t.Fatal(err)
		}
		operation := r.Advance(time.Now).Effects[0].Operation
		for range 2 { // build the request twice, as a retry would
			open, err := d.Request(operation)
			if err != nil {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%s:\n got %v\nwant %s", parameters, err, want)
				}
				continue
			}
			request, access := sent(t, open, granted)
			got := fmt.Sprint(request.URL.RequestURI(), " ", request.Header, " ", string(request.Body))
			if masked := access.Mask.Text(got); got != want || strings.Contains(masked, "s3cr") {
				t.Errorf("%s:\n got %s, masked %s\nwant %s", parameters, got, masked, want)
			}
		}
	}
}

func TestASecretParameterIsAFieldOfItsOwn(t *testing.T) {
	t.Parallel()
	if _, err := Parse([]byte(callWithParameters(`'${ {key: $secrets.shop.token} }'`))); err == nil || !strings.Contains(err.Error(), "a field of its own") {
		t.Errorf("got %v", err)
	}
	if p := mustParse(t, callWithParameters(`{}, authentication: {bearer: {token: '${ $secrets.shop.token }'}}`)); HasSecretParameter(p.Text) {
		t.Error("a login with a secret waits for an upgrade")
	}
}
