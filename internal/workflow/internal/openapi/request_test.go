package openapi

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/testkit"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

var boundary = regexp.MustCompile(`(; boundary=|(\r\n)?--)[0-9a-f]{32}(--)?(\r\n)?(Content-Disposition: form-data)?`)

// called builds the request for the operation whose ID is "it". It returns the request as one line, or the error text.
func called(t *testing.T, document, parameters string) string {
	t.Helper()
	given, err := values.Decode([]byte(parameters))
	if err != nil {
		t.Fatal(err)
	}
	d, err := Parse([]byte(document), &url.URL{Scheme: "http", Host: "a", Path: "/docs/api.yaml"})
	if err != nil {
		return err.Error()
	}
	r, err := d.Request(&Operation{ID: "it", Parameters: values.Object(given)})
	if err != nil {
		return err.Error()
	}
	line := boundary.ReplaceAllString(fmt.Sprint(r.URL, " ", r.Header, " ", string(r.Body)), "")
	line = strings.NewReplacer("http://a", "", " map[]", "", "map[", "[", "%5B", "[", "%5D", "]").Replace(line)
	return strings.Join(strings.Fields(line), " ")
}

const (
	version2  = "swagger: '2.0'\n"
	version30 = "openapi: 3.0.3\n"
	version31 = "openapi: 3.1.0\n"
)

func operationWith(fields string) string {
	return "paths: {/p: {post: {operationId: it, " + fields + "}}}\n"
}

func taking(content string) string { return operationWith("requestBody: {content: {" + content + "}}") }

func TestStylesOfParameters(t *testing.T) {
	t.Parallel()
	values := [3]string{`"x/y"`, `[1,"b,c"]`, `{"k":1,"l":"m"}`}
	for fields, want := range map[string][3]string{
		"in: path":                                    {"/x%2Fy", "/1,b%2Cc", "/k,1,l,m"},
		"in: path, explode: true":                     {"/x%2Fy", "/1,b%2Cc", "/k=1,l=m"},
		"in: path, style: label":                      {"/.x%2Fy", "/.1,b%2Cc", "/.k,1,l,m"},
		"in: path, style: label, explode: true":       {"/.x%2Fy", "/.1.b%2Cc", "/.k=1.l=m"},
		"in: path, style: matrix":                     {"/;v=x%2Fy", "/;v=1,b%2Cc", "/;v=k,1,l,m"},
		"in: path, style: matrix, explode: true":      {"/;v=x%2Fy", "/;v=1;v=b%2Cc", "/;k=1;l=m"},
		"in: query":                                   {"/?v=x%2Fy", "/?v=1&v=b%2Cc", "/?k=1&l=m"},
		"in: query, allowReserved: true":              {"/?v=x/y", "/?v=1&v=b,c", "/?k=1&l=m"},
		"in: query, explode: false":                   {"/?v=x%2Fy", "/?v=1,b%2Cc", "/?v=k,1,l,m"},
		"in: query, style: spaceDelimited":            {"/?v=x%2Fy", "/?v=1%20b%2Cc", "/?v=k%201%20l%20m"},
		"in: query, style: pipeDelimited":             {"/?v=x%2Fy", "/?v=1%7Cb%2Cc", "/?v=k%7C1%7Cl%7Cm"},
		"in: query, style: deepObject":                {"/?v=x%2Fy", "/?v[0]=1&v[1]=b%2Cc", "/?v[k]=1&v[l]=m"},
		"in: header":                                  {"/ [v:x/y]", "/ [v:1,b,c]", "/ [v:k,1,l,m]"},
		"in: header, explode: true":                   {"/ [v:x/y]", "/ [v:1,b,c]", "/ [v:k=1,l=m]"},
		"in: header, content: {application/json: {}}": {`/ [v:"x/y"]`, `/ [v:[1,"b,c"]]`, `/ [v:{"k":1,"l":"m"}]`},
		"in: cookie, explode: false":                  {"/ [cookie:v=x%2Fy]", "/ [cookie:v=1,b%2Cc]", "/ [cookie:v=k,1,l,m]"},
	} {
		path := map[bool]string{true: "{v}"}[strings.Contains(fields, "path")]
		for i, value := range values {
			document := version31 + "paths: {'/" + path + "': {get: {operationId: it, parameters: [{name: v, " + fields + "}]}}}"
			if got := called(t, document, `{"v":`+value+`}`); got != want[i] {
				t.Errorf("%s, %s: got %s, want %s", fields, value, got, want[i])
			}
		}
	}
	for format, want := range map[string]string{"null": "1,2", "csv": "1,2", "ssv": "1%202", "tsv": "1%092", "pipes": "1%7C2", "multi": "1&v=2"} {
		for in, before := range map[string]string{"query": "/p?v=", "formData": "/p [content-type:" + requests.FormType + "] v="} {
			got := called(t, version2+operationWith("parameters: [{name: v, in: "+in+", collectionFormat: "+format+"}]"), `{"v":[1,2]}`)
			if strings.ReplaceAll(got, "+", "%20") != before+want {
				t.Errorf("%s in %s: got %s, want %s", format, in, got, want)
			}
		}
	}
}

func TestRequestsOfOperations(t *testing.T) {
	t.Parallel()
	const (
		patches  = "application/json-patch+json: {}, application/merge-patch+json: {}"
		reserved = "parameters: [{name: Accept, in: header, required: true}, {name: content-type, in: header, required: true}, " +
			"{name: Authorization, in: header, required: true}, {name: Idempotency-Key, in: header, required: true}]"
		json   = "/p [content-type:application/json] "
		parts  = "/p [content-type:multipart/form-data] "
		listed = "multipart/form-data: {encoding: {v: {explode: false}}}"
	)
	for name, c := range map[string][3]string{
		"a merge patch":           {taking(patches), `{"n":1}`, `/p [content-type:application/merge-patch+json] {"n":1}`},
		"a JSON patch":            {taking(patches), `{"body":[]}`, `/p [content-type:application/json-patch+json] []`},
		"JSON first":              {taking(patches + ", 'application/*+json': {}, application/json: {}"), `{"n":1}`, json + `{"n":1}`},
		"any type":                {taking("'*/*': {}"), `{"n":1}`, json + `{"n":1}`},
		"a type that can be made": {taking("application/cbor: {}, multipart/form-data: {}"), `{"n":1}`, parts + `; name="n" 1`},
		"a chosen type":           {taking("application/json: {}, 'image/*': {}"), `{"Content-Type":"image/png","body":"x"}`, "/p [content-type:image/png] x"},
		"a field named body":      {taking("application/json: {schema: {properties: {body: {type: string}}}}"), `{"body":"hi"}`, json + `{"body":"hi"}`},
		"an empty body":           {operationWith("requestBody: {required: true, content: {application/json: {schema: {type: object}}}}"), "{}", json + "{}"},
		"encodings of a form": {
			taking(requests.FormType + ": {encoding: {a: {style: deepObject}, b: {explode: false}}}"), `{"a":[{"k":1}],"b":[1,2],"c":[1,2],"d":{}}`,
			"/p [content-type:" + requests.FormType + "] a[0][k]=1&b=1,2&c=1&c=2&d=%7B%7D",
		},
		"parts in 3.0": {version30 + taking(listed), `{"v":[1,2]}`, parts + `; name="v" 1; name="v" 2`},
		"parts in 3.1": {version31 + taking(listed), `{"v":[1,2]}`, parts + `; name="v" 1,2`},
		"files in 3.0": {
			version30 + "s: {properties: {f: {items: {format: binary}}, m: {type: object}}}\n" + taking("multipart/form-data: {schema: {allOf: [$ref: '#/s']}}"),
			`{"f":["x"],"m":{"filename":"y"}}`,
			parts + `; name="m" Content-Type: application/json {"filename":"y"}; name="f"; filename="f" Content-Type: application/octet-stream x`,
		},
		"a file in 3.1": {
			version31 + taking("multipart/form-data: {schema: {properties: {f: {contentMediaType: image/png}}}}"), `{"f":{"filename":"a.png","content":"x"}}`,
			parts + `; name="f"; filename="a.png" Content-Type: image/png x`,
		},
		"a file in 2.0": {
			version2 + operationWith("parameters: [{name: f, in: formData, type: file}, {name: v, in: formData}]"), `{"f":"x","v":[1,2]}`,
			parts + `; name="v" 1,2; name="f"; filename="f" Content-Type: application/octet-stream x`,
		},
		"consumes and schemes": {
			version2 + "consumes: [application/json]\n" + operationWith("consumes: [text/csv], schemes: [wss, https], parameters: [{name: b, in: body}]"),
			`{"b":"x"}`, "https://a/p [content-type:text/csv] x",
		},
		"its own JSON is accepted":   {operationWith("responses: {200: {content: {application/vnd.api+json: {}}}}"), "{}", "/p [accept:application/vnd.api+json, */*;q=0.1]"},
		"reserved headers":           {operationWith(reserved), "{}", "/p"},
		"a reserved header is given": {operationWith(reserved), `{"Accept":"text/csv"}`, "/p [accept:text/csv]"},
		"an API key": {
			"security: [k: []]\ncomponents: {securitySchemes: {k: {type: apiKey, in: query, name: key}}}\n" + taking("application/json: {}"), `{"key":"k"}`, "/p?key=k",
		},
		"overriding": {
			"paths: {/p: {parameters: [{name: v, in: query}, {name: v, in: header}, {name: H, in: header, required: true}], " +
				"get: {operationId: it, parameters: [{name: v, in: query, explode: false}, {name: h, in: header}]}}}", `{"v":[1,2]}`, "/p?v=1,2 [v:1,2]",
		},
		"references": {
			"a/b c: {$ref: '#/v'}\nv: {name: v, in: query}\nitem: {get: {operationId: it}}\n" +
				"paths: {/other: {$ref: other.yaml}, /p: {$ref: '#/item', servers: [url: v2], parameters: [$ref: '#/a~1b%20c']}}", `{"v":""}`, "/docs/v2/p?v=",
		},
	} {
		if got := called(t, c[0], c[1]); got != c[2] {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c[2])
		}
	}
}

func TestWhatAnOperationCannotSendFailsByName(t *testing.T) {
	t.Parallel()
	v := func(fields string) string { return operationWith("parameters: [{name: v, " + fields + "}]") }
	for _, c := range [][3]string{
		{"openapi: 4.0.0\n" + v("in: query"), "", "version 4.0.0"},
		{v("in: query, style: matrix"), "", `style "matrix"`},
		{v("in: querystring"), "", `"querystring"`},
		{v("in: cookie"), "", "explode: true"},
		{v("in: query"), `{"v":[{}]}`, "within another"},
		{v("in: query, style: pipeDelimited"), `{"v":["a|b"]}`, "separates its items"},
		{v("in: query, content: {text/xml: {}}"), "", "text/xml"},
		{v("in: header"), `{"v":"a\r\nb: c"}`, "line break"},
		{version2 + v("in: header, collectionFormat: multi"), "", `collectionFormat "multi"`},
		{version2 + "consumes: [application/xml]\n" + v("in: body"), "", "application/xml"},
		{taking("application/xml: {}"), "", "application/xml"},
		{taking("multipart/mixed: {}"), "", "multipart/mixed"},
		{taking("'image/*': {}"), `{"body":"x"}`, "parameter Content-Type"},
		{taking("multipart/form-data: {encoding: {v: {contentType: 'image/png, image/gif'}}}"), "", "choose one"},
		{taking("multipart/form-data: {encoding: {v: {headers: {X-Sum: {required: true}}}}}"), "", "X-Sum"},
		{taking("multipart/form-data: {schema: {$ref: other.yaml}}"), "", "other.yaml"},
		{operationWith("requestBody: {required: true, content: {text/csv: {}}}"), "{}", "needs a body"},
		{operationWith("requestBody: {$ref: '#/none'}"), "", `nothing at the $ref "#/none"`},
		{operationWith("parameters: [$ref: 'other.yaml#/v']"), "", "other.yaml#/v"},
		{"v: {$ref: '#/v'}\n" + operationWith("parameters: [$ref: '#/v']"), "", "circle"},
		{"paths: {/p: {$ref: other.yaml}}", "", "other.yaml"},
		{"paths: {/p: {trace: {operationId: it}}}", "", "TRACE"},
		{"paths: {/p: {get: {operationId: it}}, /q: {delete: {operationId: it}}}", "", "twice, at /p and /q"},
		{"paths: {'/p/{v}': {get: {operationId: it, parameters: [{name: v, in: path, style: label}]}}}", `{"v":"."}`, "not empty, . or .."},
		{"servers: [url: 'http://{region}.b']\n" + v("in: query"), "", `"region"`},
	} {
		if got := called(t, c[0], cmp.Or(c[1], `{"v":[1,2]}`)); strings.HasPrefix(got, "/") || !strings.Contains(got, c[2]) {
			t.Errorf("%s\n got %s\nwant %s", c[0], got, c[2])
		}
	}
}

func TestReferencesDoNotMultiplyTheWorkOfARequest(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	long := strings.Repeat("n", 1000)
	refs := func(n int, to string) string { return strings.Repeat(`{"$ref":"#/`+to+`"},`, n) + "{}" }
	for _, c := range [][3]string{
		{`"requestBody":{"content":{"multipart/form-data":{"schema":{"$ref":"#/s"}}}}`, `{"v":1}`, `name="v" 1`},
		{`"parameters":[` + refs(4000, "header") + `]`, `{"v":"` + strings.Repeat(long, 100) + `"}`, "longer than 64 KiB"},
		{`"parameters":[` + refs(4000, "query") + `]`, `{"` + long + `":[` + strings.Repeat("0,", 50_000) + `0]}`, "repeated names"},
	} {
		document := `{"s":{"allOf":[` + refs(4000, "s") + `]},"header":{"name":"v","in":"header"},"query":{"name":"` + long + `","in":"query"},` +
			`"paths":{"/p":{"post":{"operationId":"it",` + c[0] + `}}}}`
		var got string
		if took := testkit.Allocated(func() { got = called(t, document, c[1]) }); took > 32<<20 || !strings.Contains(got, c[2]) {
			t.Errorf("%.60s: got %.200s with %d MiB", c[0], got, took>>20)
		}
	}
}

// hack/test-without-race finds tests by this name.
const raceEnabled = testkit.RaceEnabled
