// Package openapi_test validates the requests of "call: openapi" tasks with kin-openapi, a validator that servers use. Each
// schema allows only the value that the call sends, so a request passes only if the validator decodes exactly that value.
package openapi_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi2"
	"github.com/getkin/kin-openapi/openapi2conv"
	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Each value contains the word "lamp". check replaces that word to verify that the validator rejects wrong values.
var values = map[string]string{"text": `"lamp/é&=+"`, "list": `["lamp","b/c"]`, "object": `{"k":"lamp","count":7}`}

const schemas = `{
  text: {type: string, enum: ["lamp/é&=+"]},
  list: {type: array, minItems: 2, maxItems: 2, uniqueItems: true, items: {type: string, enum: [lamp, b/c]}},
  object: {type: object, required: [k, count], properties: {k: {type: string, enum: [lamp]}, count: {type: integer, minimum: 7, maximum: 7}}},
  file: {type: string, format: binary, enum: [lamp]}}`

func schema(name string) string { return "{$ref: '#/components/schemas/" + name + "'}" }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func request(document []byte, parameters string) *http.Request {
	p := must(workflow.Parse([]byte(`document: {dsl: 1.0.3, namespace: shop, name: test, version: 1.0.0}
do: [a: {call: openapi, with: {document: {endpoint: 'http://shop.example/api'}, operationId: it, parameters: '${ . }'}}]`)))
	e := must(p.Start("run", workflow.Message{Data: []byte(parameters)})).Advance(time.Now).Effects[0]
	r := must(must(workflow.ParseDocument(document, e.Request.URL)).Request(e.Operation))
	received := httptest.NewRequest(r.Method, r.URL.String(), bytes.NewReader(r.Body))
	for name, value := range r.Header {
		received.Header.Set(name, value)
	}
	return received
}

// check calls a POST operation with the given definition and parameters, and validates the request.
func check(t *testing.T, version, operation, parameters string) {
	t.Helper()
	head, path := "openapi: "+version+"\ncomponents: {schemas: "+schemas+"}", "/p"
	if version == "2.0" {
		head = "swagger: '2.0'\ndefinitions: " + schemas
	}
	if strings.Contains(operation, "in: path") {
		path = "/p/{v}"
	}
	document := must(yaml.YAMLToJSON(fmt.Appendf(nil,
		"%s\ninfo: {title: shop, version: '1'}\npaths: {%q: {post: {operationId: it, responses: {'200': {description: done}}, %s}}}", head, path, operation)))
	var api *openapi3.T
	if old := new(openapi2.T); version == "2.0" {
		api = must(openapi2conv.ToV3(must(old, json.Unmarshal(document, old))))
	} else {
		api = must(openapi3.NewLoader().LoadFromData(document))
	}
	if err := api.Validate(t.Context()); err != nil {
		t.Fatalf("%s: %v", operation, err)
	}
	item := api.Paths.Value(path)
	for given, valid := range map[string]bool{parameters: true, strings.ReplaceAll(parameters, "lamp", "other"): false} {
		r := request(document, given)
		err := openapi3filter.ValidateRequest(t.Context(), &openapi3filter.RequestValidationInput{
			Request: r, PathParams: map[string]string{"v": strings.TrimPrefix(r.URL.Path, "/p/")},
			Route: &routers.Route{Spec: api, Path: path, PathItem: item, Method: r.Method, Operation: item.Post},
		})
		if (err == nil) != valid {
			t.Errorf("%s, %s, with %s: %s %v: %v", version, operation, given, r.URL, r.Header, err)
		}
	}
}

var versions3 = []string{"3.0.3", "3.1.0"}

func TestParameters(t *testing.T) {
	const all = "text list object"
	kinds := map[string]string{"in: query, style: deepObject, explode: true": "object", "in: query, allowReserved: true": all}
	for _, explode := range []string{", explode: true", ", explode: false"} {
		for _, place := range []string{"path", "path, style: label", "path, style: matrix", "query", "header"} {
			kinds["in: "+place+explode] = all
		}
		kinds["in: query, style: spaceDelimited"+explode], kinds["in: query, style: pipeDelimited"+explode] = "list", "list"
	}
	kinds["in: cookie, explode: false"] = "object" // only this value needs no escaping; the validator does not unescape cookies
	for _, version := range versions3 {
		for fields, names := range kinds {
			for kind := range strings.FieldsSeq(names) {
				check(t, version, "parameters: [{name: v, required: true, "+fields+", schema: "+schema(kind)+"}]", `{"v":`+values[kind]+`}`)
			}
		}
		check(t, version, "parameters: [{name: v, required: true, in: query, content: {application/json: {schema: "+schema("object")+"}}}]",
			`{"v":`+values["object"]+`}`)
	}
}

func TestBodies(t *testing.T) {
	const form, multipart = "application/x-www-form-urlencoded", "multipart/form-data"
	for _, version := range versions3 {
		for _, c := range []struct{ mediaType, kind, encoding, value string }{
			{"application/json", "object", "", values["object"]},
			{"application/merge-patch+json", "text", "", values["text"]},
			{"*/*", "list", "", values["list"]},
			{form, "text", "", values["text"]},
			{form, "list", "", values["list"]},
			{form, "list", "explode: false", values["list"]},
			{form, "list", "style: pipeDelimited, explode: false", values["list"]},
			{multipart, "text", "", values["text"]},
			{multipart, "list", "", values["list"]},
			{multipart, "object", "", values["object"]},
			{multipart, "file", "", `"lamp"`},
			{multipart, "file", "contentType: text/plain", `{"filename":"a.txt","content":"lamp"}`},
		} {
			check(t, version, fmt.Sprintf("requestBody: {required: true, content: {%q: {encoding: {v: {%s}}, schema: {type: object, required: [v], properties: {v: %s}}}}}",
				c.mediaType, c.encoding, schema(c.kind)), `{"v":`+c.value+`}`)
		}
		for _, mediaType := range []string{"text/plain", "application/octet-stream"} {
			check(t, version, "requestBody: {required: true, content: {"+mediaType+": {schema: "+schema("file")+"}}}", `{"body":"lamp"}`)
		}
	}
}

func TestVersion2(t *testing.T) {
	const list = "type: array, minItems: 2, items: {type: string, enum: [lamp, b/c]}"
	for _, c := range [][3]string{
		{"application/merge-patch+json", "in: body, schema: {$ref: '#/definitions/object'}", values["object"]},
		{"application/x-www-form-urlencoded", "in: formData, collectionFormat: multi, " + list, values["list"]},
		{"multipart/form-data", "in: formData, collectionFormat: multi, " + list, values["list"]},
		{"multipart/form-data", "in: formData, type: file, enum: [lamp]", `"lamp"`},
		{"", "in: query, collectionFormat: multi, " + list, values["list"]},
		{"", "in: path, " + list, values["list"]},
		{"", "in: header, " + list, values["list"]},
	} {
		check(t, "2.0", "consumes: ["+c[0]+"], parameters: [{name: v, required: true, "+c[1]+"}]", `{"v":`+c[2]+`}`)
	}
}
