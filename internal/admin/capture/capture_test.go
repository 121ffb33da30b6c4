package capture

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/sidestep-dev/sidestep/channel/letters/listed"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func letter() *adminapi.DeadLetter {
	return &adminapi.DeadLetter{
		DeadLetter: listed.DeadLetter{
			Channel: "shop/orders-kn-sequence-1", Subscription: "shop/orders-kn-sequence-1", ID: "17", Source: "/shop", Type: "order.placed",
			Time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Attempts: 3, Status: 500, Reason: "status 500", Answer: "no paper, password=hunter2",
			Destination: "http://print.shop.svc.cluster.local/",
		},
		Cause: "answered-5xx", ContentType: "application/json", Attributes: map[string]string{"subject": "é\n", "authorization": "Bearer abc", "knativeerrorcode": "500", "number": "17"},
	}
}

// written returns a capture file whose event has the given data.
func written(t *testing.T, data []byte) []byte {
	t.Helper()
	c := Of(letter(), nil)
	c.SetData(data)
	text, err := Write(c, []map[string]any{{"kind": "Service"}}, "about\nit")
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestDataIsTheSameOnceItWasRead(t *testing.T) {
	t.Parallel()
	all := []string{
		"", "x", "17", "true", "null", "~", `{"hello":"world"}`, "{\n  \"a\": 1\n}\n", "\n\n a\n\n", "  indented\nless\n", "\ttab\n\t\n",
		"trailing  \n spaces \n", "ends\r\nof lines\r\n", "a\rb", "# no comment\n---\n...\n", "- a: &x *y !z %q @ `", "'\"\\", "é ü 漢字 👩‍👩‍👧 \u00a0.",
		"\ufeffmark", "\x00\x01\xff", "\u2028", "\u202eturned", "a: b\n\n\n", strings.Repeat("long ", 100), strings.Repeat("x", 5000), "\n", " ", "\r\n",
		strings.Repeat("\x80binary\xfe", 100),
	}
	dice := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		var b strings.Builder
		for range dice.IntN(12) {
			b.WriteString([]string{" ", "\n", "\t", "a", "-", ":", "#", "\r", "'", "\"", "é", "|", ">", "0"}[dice.IntN(14)])
		}
		all = append(all, b.String())
	}
	for _, want := range all {
		text := written(t, []byte(want))
		for how, saved := range map[string][]byte{
			"as it is":       text,
			"on Windows":     bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n")),
			"with a mark":    append([]byte("\ufeff"), text...),
			"joined":         append([]byte("\ufeffkind: Other\n---\n\ufeff"), text...),
			"by PowerShell":  inUTF16(string(text)),
			"without an end": bytes.TrimSuffix(text, []byte("\n")),
		} {
			c, err := Read(saved)
			if err != nil {
				t.Fatalf("%q, %s: %v\n%s", want, how, err, saved)
			}
			if got, err := c.Event.Data(); err != nil || string(got) != want {
				t.Fatalf("%q, %s, is read as %q, %v\n%s", want, how, got, err, saved)
			}
		}
	}
}

func inUTF16(s string) []byte {
	var b []byte
	for _, u := range utf16.Encode([]rune("\ufeff" + s)) {
		b = binary.LittleEndian.AppendUint16(b, u)
	}
	return b
}

func TestACaptureOfADeadLetterEntersTheStepThatFailed(t *testing.T) {
	t.Parallel()
	c, err := Read(written(t, []byte("x")))
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{
		"id": "17", "source": "/shop", "type": "order.placed", "datacontenttype": "application/json", "subject": "é\n",
		"authorization": hidden, "number": "17",
	}
	if !reflect.DeepEqual(c.Event.Attributes, want) {
		t.Errorf("its attributes are %q, want %q", c.Event.Attributes, want)
	}
	if c.Enters.Channel != "shop/orders-kn-sequence-1" || c.Enters.Subscription != "shop/orders-kn-sequence-1" {
		t.Errorf("it enters %+v", c.Enters)
	}
	if f := c.Failure; f == nil || f.Status != 500 || f.Answer != "no paper, password="+hidden || !f.Time.Equal(letter().Time) {
		t.Errorf("it failed as %+v", f)
	}
	if len(c.Missing) != 1 || !strings.Contains(c.Missing[0], "attribute authorization") {
		t.Errorf("missing is %q", c.Missing)
	}
}

func TestAnEventOfARemovedStepEntersItsChannel(t *testing.T) {
	t.Parallel()
	l := letter()
	l.Subscription = "960610d3-1a1b-46eb-8da8-950076b91015"
	text, err := Write(Of(l, nil), nil)
	if err != nil {
		t.Fatal(err)
	}
	if c, err := Read(text); err != nil || c.Enters.Subscription != "" || !strings.Contains(c.Missing[0], "was removed") {
		t.Errorf("%v\n%s", err, text)
	}
}

// Without a dead letter, only the event's delivery attempts are known. The capture then starts at the flow's entry, without data.
func TestACaptureOfAWayEntersTheFlowAndHasNoData(t *testing.T) {
	t.Parallel()
	way := &adminapi.Event{Hops: []adminapi.Hop{
		{ID: "17", Source: "/shop", Type: "t", Bytes: 9, Leg: adminapi.FromOutside, Namespace: "shop", Channel: "c", Dest: "shop/c", Attempt: 1, Status: 202},
		{ID: "17", Source: "/shop", Type: "t", Bytes: 9, Leg: adminapi.ToStep, Namespace: "shop", Channel: "c", Subscription: "s", Dest: "http://x.example.com/T0KEN1234", Attempt: 1, Error: "timeout"},
	}}
	text, err := Write(Of(nil, way), nil)
	if err != nil {
		t.Fatal(err)
	}
	c, err := Read(text)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Event.Data(); !errors.Is(err, ErrNoData) {
		t.Errorf("its data: %v", err)
	}
	if c.Enters.Channel != "shop/c" || c.Enters.Subscription != "" || len(c.Attempts) != 2 || c.Attempts[1].To != "http://x.example.com/xxxxx" {
		t.Errorf("got %+v", c)
	}
}

func TestMistakesInAFileAreNamed(t *testing.T) {
	t.Parallel()
	const event = "apiVersion: sidestep.dev/v1alpha1\nkind: Capture\nenters: {channel: a/b}\nevent:\n  attributes: {id: 1, source: /s, type: t}\n"
	for text, want := range map[string]string{
		"kind: Sequence\n":                              "no document of the kind Capture",
		event + "---\n" + event:                         "two documents",
		"kind: Capture\n":                               "event.attributes.id is required",
		event + "  txt: hello\n":                        "event.txt is no field",
		event + "  text: hello\n  base64: aGk=\n":       "want one of them",
		event + "  base64: hello!\n":                    "event.base64: illegal base64",
		strings.Replace(event, "a/b", "b", 1):           `enters.channel is "b": want NAMESPACE/NAME`,
		strings.Replace(event, "a/b", "a/b/c", 1):       `enters.channel is "a/b/c"`,
		strings.Replace(event, "a/b}", "a/b, s: 1}", 1): "enters.s is no field",
		event + "  text: [1]\n":                         "line 6",
		"\tkind: Capture\n":                             "character that cannot start any token",
	} {
		if _, err := Read([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot %v, want %q", text, err, want)
		}
	}
	if _, err := Read([]byte(event)); err != nil {
		t.Errorf("an event without data: %v", err)
	}
}

func TestAFileHasAnEnd(t *testing.T) {
	t.Parallel()
	if raceEnabled {
		t.Skip("one goroutine writes megabytes of YAML: the race detector finds nothing, in most of a minute")
	}
	c := Of(letter(), nil)
	c.SetData(bytes.Repeat([]byte{0}, MaxDataBytes))
	if _, err := Write(c, nil); err != nil {
		t.Errorf("the most data that is allowed: %v", err)
	}
	if _, err := Write(c, []map[string]any{{"spec": strings.Repeat("x", MaxDataBytes)}}); err == nil || !strings.Contains(err.Error(), "may have 16") {
		t.Errorf("got %v", err)
	}
}

func TestPasswordsAndTokensAreLeftOut(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`Post "https://me:pass@host/x?token=abc&a=1": EOF`:     `Post "https://xxxxx@host/x?token=xxxxx&a=1": EOF`,
		"Authorization: Bearer abcdefgh.123":                   "Authorization: xxxxx",
		"unauthorized: Basic dXNlcjpwYXNz":                     "unauthorized: Basic xxxxx",
		`{"apiKey":"abc","id":1}`:                              `{"apiKey":"xxxxx","id":1}`,
		"jwt eyJhbGciOi.eyJzdWIi.c2ln is old":                  "jwt xxxxx is old",
		"signal: killed":                                       "signal: killed",
		"https://store/x?sig=0a1b":                             "https://store/x?sig=xxxxx",
		"basic validation failed: the token has expired":       "basic validation failed: the token has expired",
		"dial tcp 127.0.0.1:9102: connect: connection refused": "dial tcp 127.0.0.1:9102: connect: connection refused",
		"open https://hooks.example/_answer/AQx-_1.b now":      "open https://hooks.example/_answer/xxxxx now",
		"GET http://d/claims/AQxAQxAQxAQxAQxAQxAQx-_1b: 503":   "GET http://d/claims/xxxxx: 503",
		"GET http://insurer/claims/4711: 503":                  "GET http://insurer/claims/4711: 503",
		"https://s3/x?X-Amz-Signature=0a1b":                    "https://s3/x?X-Amz-Signature=xxxxx",

		"Server=db;Uid=me;Pwd=hunter2;Port=1":                                     "Server=db;Uid=me;Pwd=xxxxx;Port=1",
		"DefaultEndpointsProtocol=https;AccountKey=a1b2/+==;EndpointSuffix=x":     "DefaultEndpointsProtocol=https;AccountKey=xxxxx;EndpointSuffix=x",
		"Endpoint=sb://x.example;SharedAccessKeyName=root;SharedAccessKey=a1=":    "Endpoint=sb://x.example;SharedAccessKeyName=xxxxx;SharedAccessKey=xxxxx",
		"dial me:hunter2@tcp(db:3306)/shop":                                       "dial xxxxx@tcp(db:3306)/shop",
		"redis://:hunter2@db:6379/0 is away":                                      "redis://xxxxx@db:6379/0 is away",
		"Cookie: a=1; b=hunter2, and so on":                                       "Cookie: xxxxx and so on",
		`{"sessionid":"a b \"c","n":1}`:                                           `{"sessionid":"xxxxx","n":1}`,
		`{"error":"{\"access_key\":\"a b\",\"n\":1}"}`:                            `{"error":"{\"access_key\":\"xxxxx\",\"n\":1}"}`,
		"JSESSIONID=0A1B; Path=/":                                                 "JSESSIONID=xxxxx; Path=/",
		"password: 'correct horse' is wrong":                                      "password: 'xxxxx' is wrong",
		"Authorization: Token 0a1b2c":                                             "Authorization: xxxxx",
		"run mysql --password hunter2 -h db":                                      "run mysql --password xxxxx -h db",
		"no access for AKIAIOSFODNN7EXAMPLE today":                                "no access for xxxxx today",
		"push with ghp_" + strings.Repeat("a1", 18):                               "push with xxxxx",
		"a -----BEGIN RSA PRIVATE KEY-----\nMII\n-----END RSA PRIVATE KEY----- b": "a xxxxx b",
		"cut off -----BEGIN PRIVATE KEY-----\nMII":                                "cut off xxxxx",
		"eyJhbGciOi.e30.aXY.Y2lwaGVy.dGFn":                                        "xxxxx",
		"keyboard: not found; monkey=1; at=10:30":                                 "keyboard: not found; monkey=1; at=10:30",
	} {
		if got := Text(text); got != want {
			t.Errorf("%s\nis written as %s\nwant %s", text, got, want)
		}
	}
	for _, name := range []string{"pwd", "accesskey", "cookie", "sessionid", "apikey", "authtoken", "privatekey"} {
		c := Of(&adminapi.DeadLetter{
			DeadLetter: listed.DeadLetter{
				ID: "1", Source: "/s", Type: "t", Channel: "n/c", Subscription: "n/s",
			},
			Attributes: map[string]string{name: "hunter2"},
		}, nil)
		if c.Event.Attributes[name] != hidden || len(c.Missing) != 1 {
			t.Errorf("the attribute %s is written as %q", name, c.Event.Attributes[name])
		}
	}
	for address, want := range map[string]string{
		"http://127.0.0.1:9102/Print":           "http://127.0.0.1:9102/Print",
		"http://me:pass@127.0.0.1:9102/Print":   "http://xxxxx@127.0.0.1:9102/Print",
		"http://localhost:9102/a?key=1":         "http://localhost:9102/a?xxxxx",
		"https://hooks.example.com/services/T0": "https://hooks.example.com/services/xxxxx",
		"/relative":                             "/relative",
		"shop/orders":                           "shop/orders",
		"shop/orders//0a1B2c3D/dead-letters":    "shop/orders//0a1B2c3D/dead-letters",
	} {
		if got := Address(address); got != want {
			t.Errorf("%s is written as %s, want %s", address, got, want)
		}
	}
}
