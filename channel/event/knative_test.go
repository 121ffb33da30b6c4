package event

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

// Knative's own channels use the CloudEvents SDK. For the same input, our JSON output must be equivalent to the SDK's.
func TestJSONFormatSaysWhatTheSDKSays(t *testing.T) {
	t.Parallel()
	const head = `{"specversion":"1.0","id":"1","source":"/s","type":"t"`
	for name, m := range map[string]struct {
		header []string
		body   string
	}{
		"text":                  {[]string{"Content-Type", "text/plain"}, "a \"b\" \u20ac\n"},
		"text with a charset":   {[]string{"Content-Type", "text/xml; charset=utf-8"}, "<a/>"},
		"JSON":                  {[]string{"Content-Type", "application/json", "Ce-N", "7", "Ce-B", "true"}, `{"a": [1]}`},
		"JSON null":             {[]string{"Content-Type", "application/json"}, "null"},
		"numbers and booleans":  {nil, head + `,"n":7,"minus":-7,"b":true,"text":"7","datacontenttype":"application/json","data":{"a":1.50}}`},
		"null":                  {nil, head + `,"datacontenttype":"application/json","data":null}`},
		"extension in capitals": {nil, head + `,"myExt":"x","datacontenttype":"application/json","data":1}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kv := []string{"Content-Type", StructuredContentType}
			if m.header != nil {
				kv = append([]string{"Ce-Specversion", "1.0", "Ce-Id", "1", "Ce-Source", "/s", "Ce-Type", "t"}, m.header...)
			}
			header := map[string][]string{}
			for name, value := range pairs(kv...) {
				header[name] = []string{value}
			}
			theirs := sdkDecode(header, []byte(m.body))
			if theirs == nil {
				t.Fatal("the SDK refuses")
			}
			want, err := json.Marshal(theirs)
			if err != nil {
				t.Fatal(err)
			}
			// Round-trip through a log record, as real events do.
			r := ToRecord(mustDecode(t, pairs(kv...), m.body))
			ours, err := FromRecord(&r)
			if err != nil {
				t.Fatal(err)
			}
			if got := AppendStructured(nil, ours); !sameJSON(t, got, want) {
				t.Errorf("got  %s\nwant %s", got, want)
			}
		})
	}
}

func sameJSON(t *testing.T, a, b []byte) bool {
	t.Helper()
	var x, y any
	for raw, into := range map[*[]byte]*any{&a: &x, &b: &y} {
		if err := json.Unmarshal(*raw, into); err != nil {
			t.Fatalf("%v in %s", err, *raw)
		}
	}
	return reflect.DeepEqual(x, y)
}

func TestAttributeThatReplacesANumberIsAString(t *testing.T) {
	t.Parallel()
	e := mustDecode(t, structured(), `{"specversion":"1.0","id":"1","source":"/s","type":"t","n":7,"m":8}`)
	got := string(AppendStructured(nil, e.With(Attribute{"n", "seven"})))
	if !strings.Contains(got, `"n":"seven"`) || !strings.Contains(got, `"m":8`) {
		t.Errorf("got %s", got)
	}
}

func TestEveryTimestampOfRFC3339IsTaken(t *testing.T) {
	t.Parallel()
	for in, want := range map[string]string{
		// The examples from RFC 3339, section 5.8.
		"1985-04-12T23:20:50.52Z":      "",
		"1996-12-19T16:39:57-08:00":    "",
		"1990-12-31T23:59:60Z":         "",
		"1990-12-31T15:59:60-08:00":    "",
		"1937-01-01T12:00:27.87+00:20": "",
		// Lower-case t and z are converted to upper case, because some parsers reject them.
		"1985-04-12t23:20:50.52z": "1985-04-12T23:20:50.52Z",
		"1990-12-31t23:59:60.5z":  "1990-12-31T23:59:60.5Z",
	} {
		if want == "" {
			want = in
		}
		if got := mustDecode(t, binary("ce-time", in), "").Get("time"); got != want {
			t.Errorf("%s became %s, want %s", in, got, want)
		}
	}
	for _, in := range []string{"1990-12-31T23:59:61Z", "1990-12-31T23:60:00Z", "1990-12-31", "1990-12-31T23:59:60", "1990-13-31T23:59:60Z"} {
		if _, err := FromHTTP(binary("ce-time", in), nil); err == nil {
			t.Errorf("%s was taken", in)
		}
	}
}

// Compressed data is passed on unchanged, together with its Content-Encoding.
func TestContentEncodingTravels(t *testing.T) {
	t.Parallel()
	e := mustDecode(t, binary("Content-Type", "application/json", "Content-Encoding", "gzip"), "\x1f\x8b")
	r := ToRecord(e)
	stored, err := FromRecord(&r)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range []*Event{e, stored, resend(t, stored)} {
		if e.ContentEncoding() != "gzip" || string(e.Data) != "\x1f\x8b" {
			t.Errorf("the encoding is %q, and the data %q", e.ContentEncoding(), e.Data)
		}
	}
	for want, values := range map[string][]string{"": {"identity"}, "br, gzip": {"br", "gzip"}, "br,gzip": {"br,gzip"}} {
		var kv []string
		for _, v := range values {
			kv = append(kv, "Content-Encoding", v)
		}
		if got := mustDecode(t, binary(kv...), "x").ContentEncoding(); got != want {
			t.Errorf("%q became %q, want %q", values, got, want)
		}
	}
}

func TestTraceStateGoesWithItsTraceParent(t *testing.T) {
	t.Parallel()
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	for _, tt := range []struct {
		header []string
		want   int // number of transport headers
	}{
		{[]string{"traceparent", parent, "tracestate", "a=1", "tracestate", "b=2"}, 3},
		{[]string{"tracestate", "a=1", "traceparent", parent}, 2},
		{[]string{"traceparent", parent[1:], "tracestate", "a=1", "baggage", "c=3"}, 2},
		{[]string{"tracestate", "a=1"}, 0},
	} {
		for _, h := range [][]string{tt.header, append([]string{"content-type", StructuredContentType}, tt.header...)} {
			header, body := binary(h...), ""
			if len(h) > len(tt.header) {
				header, body = pairs(h...), `{"specversion":"1.0","id":"1","source":"/s","type":"t"}`
			}
			if e := mustDecode(t, header, body); len(e.Transport) != tt.want {
				t.Errorf("of %q %q travel, want %d", h, e.Transport, tt.want)
			}
		}
	}
}

// The attributes added to a dead letter must not make it too large for the next channel.
func TestDeadLetterOfTheLargestEventIsTaken(t *testing.T) {
	t.Parallel()
	n := MaxHeader
	for ; n > 0; n-- {
		if _, err := FromHTTP(binary("ce-note", strings.Repeat("x", n)), nil); err == nil {
			break
		}
	}
	e := mustDecode(t, binary("ce-note", strings.Repeat("x", n)), "")
	letter := e.With(Attribute{"knativeerrordest", "http://step"}, Attribute{"knativeerrorcode", "500"}, Attribute{"knativeerrordata", strings.Repeat("x", 1024)})
	if got := resend(t, letter).Get("note"); len(got) != n || n < MaxHeader/2 {
		t.Errorf("%d bytes of %d arrived", len(got), n)
	}
}
