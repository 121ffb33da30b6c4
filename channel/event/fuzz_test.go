package event

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

// FuzzBinary decodes a binary-mode message with both this package and the CloudEvents SDK. If both accept it, they must agree.
// The event must also survive a round trip through every encoding.
func FuzzBinary(f *testing.F) {
	f.Add("1.0", "1", "/s", "t", "application/json", "foo", "bar", []byte(`{"a":1}`))
	f.Add("0.3", "1", "/s", "t", "text/plain", "schemaurl", "/x", []byte("x"))
	f.Add("1.0", "a%20b", `"/a \"b\""`, "%E2%82%AC", "", "time", "2026-01-02T03:04:05.678+09:00", []byte(nil))
	f.Add("1.0", "1", "http://x/%zz", "t", "application/json", "dataschema", "http://x/y z", []byte(" null\n"))
	f.Add("0.3", "1", "/s", "t", "a/b", "datacontentencoding", "base64", []byte("YQ=="))
	f.Add("1.0", "\u00a01", "/s", "t", "application/x+json", "FOO", "", []byte("\"\xff\""))
	f.Add("2.0", "1", "/s", "t", "Application/CloudEvents-Batch", "subject", "caf\xe9", []byte("[]"))
	f.Add("1.0", "1", "/s", "t", "application/cloudevents+json", "data", "%00%0D%0A", []byte("{}"))
	f.Fuzz(func(t *testing.T, version, id, source, typ, contentType, name, value string, data []byte) {
		kv := []string{
			"ce-specversion", version, "ce-id", id, "ce-source", source, "ce-type", typ,
			"ce-" + strings.ToLower(name), value,
		}
		if contentType != "" {
			kv = append(kv, "content-type", contentType)
		}
		ours, err := FromHTTP(pairs(kv...), bytes.Clone(data))
		checkError(t, err)
		same, err2 := FromFields(fields(kv...), bytes.Clone(data))
		if !reflect.DeepEqual(ours, same) || fmt.Sprint(err) != fmt.Sprint(err2) {
			t.Errorf("of a slice: %+v, %v; of an iterator: %+v, %v", same, err2, ours, err)
		}
		if err != nil {
			return
		}
		wantSurvives(t, ours)
		header := make(http.Header)
		for i := 0; i < len(kv); i += 2 {
			if !token(strings.ToLower(kv[i])) || !fieldValue(kv[i+1]) {
				return // not a valid HTTP header
			}
			header.Add(kv[i], kv[i+1])
		}
		if theirs := sdkDecode(header, data); theirs != nil && !binaryDeviation(kv) {
			wantSame(t, ours, theirs)
		}
	})
}

// binaryDeviation reports whether the SDK is known to decode the message differently, in one of these ways:
//
//   - HTTP binding 3.1.3.2: "any HTTP header value MUST first be unescaped with
//     respect to double-quoted strings [...] A single round of percent-decoding
//     MUST then be performed". The SDK does neither.
//   - HTTP binding 3.1.1: "the value of the datacontenttype attribute MUST be
//     [...] the HTTP Content-Type header". The SDK takes ce-datacontenttype
//     for an extension; we pass over it.
//   - We read a value that is not UTF-8 as Latin-1. The SDK keeps its bytes.
func binaryDeviation(kv []string) bool {
	for i := 0; i < len(kv); i += 2 {
		if kv[i] == "ce-datacontenttype" || strings.ContainsAny(kv[i+1], `%"`) || !utf8.ValidString(kv[i+1]) {
			return true
		}
	}
	return false
}

// FuzzStructured is like FuzzBinary, for the JSON format.
func FuzzStructured(f *testing.F) {
	for _, s := range []string{
		`{"specversion":"1.0","id":"1","source":"/s","type":"t"}`,
		`{"specversion":"1.0","id":"1","source":"/s","type":"t","data":{"a":[1]},"foo":"bar","n":-5,"b":true,"x":null}`,
		`{"data":"a\u20acb\n","datacontenttype":"text/plain","specversion":"1.0","id":"1","source":"/s","type":"t"}`,
		`{"data_base64":"AP8=","specversion":"1.0","id":"1","source":"/s","type":"t","datacontenttype":"a/b"}`,
		`{"specversion":"0.3","id":"1","source":"/s","type":"t","datacontentencoding":"base64","data":"YQ=="}`,
		`{"specversion":"0.3","id":"1","source":"/s","type":"t","schemaurl":"/x","data":"text","datacontenttype":"text/xml"}`,
		`{"specversion":"1.0","id":"1","source":"/s","type":"t","time":"2026-01-02T03:04:05Z","dataschema":"http://x","subject":"s"}`,
		`{"specversion":"1.0","id":"1","source":"/s","type":"t","data":1,"data_base64":""}`,
		`{"specversion":"1.0","id":"1","source":"/s","type":"t","datacontenttype":"application/cloudevents+json","data":{}}`,
		` {"specversion" : "1.0" , "id":"\ud83d\ude00","source":"/s","type":"\"%41\\","a":1e3,"data": "x" } `,
		`{"id":"1","id":"2"`, `[]`, `null`, ``,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		ours, err := FromHTTP(structured(), bytes.Clone(body))
		checkError(t, err)
		if err != nil {
			return
		}
		if !json.Valid(body) {
			t.Errorf("accepted what is not JSON: %q", body)
		}
		wantSurvives(t, ours)
		header := http.Header{"Content-Type": {StructuredContentType}}
		if theirs := sdkDecode(header, body); theirs != nil && !structuredDeviation(body, ours) {
			wantSame(t, ours, theirs)
		}
	})
}

// odd matches numbers that are not valid CloudEvents Integers, and escaped UTF-16 surrogates.
var odd = regexp.MustCompile(`(?i)\\ud[89a-f]|[0-9]\.[0-9]|[0-9]e[-+]?[0-9]|-0|[0-9]{10}`)

// structuredDeviation reports whether the SDK is known to decode the JSON differently, in one of these ways:
//
//   - Type system, Integer: "A whole number in the range -2,147,483,648 to +2,147,483,647". We keep the text of other numbers,
//     while the SDK converts it.
//   - JSON format 3.1: without datacontenttype "a JSON-format event [...] MUST be handled as if it were application/json". We set
//     that content type explicitly, and the SDK does not.
//   - JSON format 3.1.1: data for a type that is not JSON may be any JSON value. We use the text of a string and the JSON of any
//     other value. The SDK's behavior depends on type and version.
//   - CloudEvents 0.3: we drop datacontentencoding after decoding the data, while the SDK keeps it.
func structuredDeviation(body []byte, ours *Event) bool {
	var members map[string]json.RawMessage
	if json.Unmarshal(body, &members) != nil {
		return true
	}
	_, encoded := members["datacontentencoding"]
	_, typed := members["datacontenttype"]
	return odd.Match(body) || encoded || !typed || !isJSON(ours.DataContentType) && members["data"] != nil
}

func checkError(t *testing.T, err error) {
	t.Helper()
	if err == nil {
		return
	}
	for _, promised := range []error{ErrInvalid, ErrBatch, ErrNotCloudEvent, ErrAttributes, ErrEncoding} {
		if errors.Is(err, promised) {
			return
		}
	}
	t.Fatalf("error %v is none of those promised", err)
}

// wantSurvives asserts that e survives a round trip through a log record and through both HTTP modes.
func wantSurvives(t *testing.T, e *Event) {
	t.Helper()
	r := ToRecord(e)
	if got, want := RecordSize(e), r.Size(); got != want {
		t.Errorf("RecordSize %d, want %d", got, want)
	}
	for _, h := range r.Header {
		if !token(h.Name) || !fieldValue(h.Value) {
			t.Errorf("header %q: %q cannot be stored", h.Name, h.Value)
		}
	}
	stored, err := FromRecord(&r)
	if err != nil {
		t.Fatalf("FromRecord: %v", err)
	}
	wantEqual(t, stored, e)
	if !StructuredOnly(e) {
		wantEqual(t, resend(t, e), e)
	}
	if e.SpecVersion == "0.3" && e.Get("datacontentencoding") != "" {
		return // skip the JSON round trip, which would decode the data and so change it
	}
	body := AppendStructured(nil, e)
	if !json.Valid(body) {
		t.Fatalf("AppendStructured made %q", body)
	}
	want := *e
	if isJSON(e.DataContentType) && embeddable(e.Data) {
		want.Data = bytes.TrimSpace(e.Data)
	}
	var kv []string
	for _, a := range e.Transport {
		kv = append(kv, a.Name, a.Value)
	}
	wantEqual(t, mustDecode(t, structured(kv...), string(body)), &want)
}
