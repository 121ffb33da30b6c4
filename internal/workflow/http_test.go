package workflow

import (
	"bytes"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
)

// requestOf returns the request that a POST task with these fields builds, or the task's error.
func requestOf(t *testing.T, fields, input string) (*Request, *Error) {
	t.Helper()
	r, err := mustParse(t, header+"do: [a: {call: http, with: {method: post, "+fields+"}}]").Start("run", Message{Data: []byte(input)})
	if err != nil {
		t.Fatal(err)
	}
	step := r.Advance(time.Now)
	if step.Fault != nil {
		return nil, step.Fault
	}
	return step.Effects[0].Request, nil
}

func sending(contentType, body string) string {
	return "endpoint: 'http://a/', headers: {Content-Type: " + contentType + "}, body: '${ " + body + " }'"
}

var readableBrackets = strings.NewReplacer("%5B", "[", "%5D", "]")

func TestQueriesAndForms(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"endpoint: 'http://a/o?a={a}&b={b}&c={c}'", `{"a":"","b":null,"c":".."}`, "/o?a=&b=&c=.. "},
		{"endpoint: 'http://a/o', query: '${ . }'", `{"a":"","b":null}`, "/o?a= "},
		{"endpoint: 'http://a/o', query: '${ . }'", `{"created":{"gte":1}}`, "/o?created[gte]=1 "},
		{sending(requests.FormType, "."), `{"a":[1,2],"b[]":["x y"]}`, "/ a=1&a=2&b[]=x+y"},
		{
			sending(requests.FormType, "."), `{"items":[{"price":{"cents":5},"tax":["t"]},{"id":"a&b"}],"metadata":{"gone":"","none":null},"types":["card"]}`,
			"/ items[0][price][cents]=5&items[0][tax][0]=t&items[1][id]=a%26b&metadata[gone]=&types[0]=card",
		},
		{sending(requests.FormType, "{a: {b: [range(11) | if . > 8 then . else null end]}}"), "", "/ a[b][9]=9&a[b][10]=10"},
	} {
		if r, fault := requestOf(t, c[0], c[1]); fault != nil {
			t.Errorf("%s: %v", c, fault)
		} else if got := readableBrackets.Replace(r.URL.RequestURI() + " " + string(r.Body)); got != c[2] {
			t.Errorf("%s: got %s", c, got)
		}
	}
}

func TestRequestsThatCannotBeMade(t *testing.T) {
	t.Parallel()
	for fields, want := range map[string]string{
		"endpoint: 'http://a/orders/{empty}?a=1'":                                      "only a query may have",
		"endpoint: 'http://a/orders?a={missing}'":                                      "needs a field of that name",
		sending(requests.FormType, `{("n" * 10000): [range(100) | {}]}`):               "repeated names",
		sending(requests.MultipartType, `{("n" * 10000): [range(100)]}`):               "repeated names",
		sending(requests.MultipartType, `{a: [range(1025)]}`):                          "more than 1024 parts",
		sending(requests.MultipartType, `"text"`):                                      "must be an object with the parts",
		sending(requests.MultipartType, `{a: {filename: "a", data: "b"}}`):             `has a string as "data"`,
		sending(requests.MultipartType, `{a: {filename: "a", content: .missing}}`):     "has no content",
		sending(requests.MultipartType, `{a: {filename: "a\r\nb: c", content: ""}}`):   "line break",
		sending(requests.MultipartType, `{a: {contentType: "text/xml", content: {}}}`): "for text/xml it must be a text",
	} {
		if _, fault := requestOf(t, fields, `{"empty":""}`); fault == nil || !strings.Contains(fault.Detail, want) {
			t.Errorf("%s: got %v, want %s", fields, fault, want)
		}
	}
}

func TestOtherLanguagesReadAnUpload(t *testing.T) {
	t.Parallel()
	fields := sending(requests.MultipartType, `{a: {filename: "Grüße 1.png", contentType: "image/png", content: @base64d}, b: @base64d, `+
		`meta: {n: 1}, none: null, tag: ["é", 2]}`)
	const (
		input = `"/wANCi0tDQo="`
		want  = "meta - - 7b226e223a317d\ntag - - c3a9\ntag - - 32\na Grüße 1.png image/png ff000d0a2d2d0d0a\nb b application/octet-stream ff000d0a2d2d0d0a\n"
	)
	r, fault := requestOf(t, fields, input)
	if fault != nil {
		t.Fatal(fault)
	}
	if again, _ := requestOf(t, fields, input); !bytes.Equal(again.Body, r.Body) {
		t.Error("a repeated call has other bytes under the same key")
	}
	for program, arguments := range map[string][]string{
		"python3": {"-Xutf8", "-c", `
import email, email.policy, sys
head = b"Content-Type: %s\r\n\r\n" % sys.argv[1].encode()
for p in email.message_from_bytes(head + sys.stdin.buffer.read(), policy=email.policy.strict).iter_parts():
    file = (p.get_filename(), p.get_content_type()) if p.get_filename() else "--"
    print(p["content-disposition"].params["name"], *file, p.get_payload(decode=True).hex())`},
		"node": {"-e", `
new Response(require("fs").readFileSync(0), {headers: {"content-type": process.argv[1]}}).formData().then(async form => {
  for (const [name, p] of form) console.log(name, p.name ?? "-", p.type ?? "-", Buffer.from(p.name ? await p.arrayBuffer() : p).toString("hex"))
})`},
	} {
		t.Run(program, func(t *testing.T) {
			if _, err := exec.LookPath(program); err != nil {
				t.Skip(err)
			}
			parser := exec.CommandContext(t.Context(), program, append(arguments, r.Header["content-type"])...)
			parser.Stdin, parser.Stderr = bytes.NewReader(r.Body), t.Output()
			if got, err := parser.Output(); err != nil || string(got) != want {
				t.Errorf("got %s%v\nwant %s", got, err, want)
			}
		})
	}
}

func TestASecretInAURLIsSentAndNeverShown(t *testing.T) {
	t.Parallel()
	const path = "T0/B0/s3cr-0123456789abc"
	secrets := map[string]map[string]string{"shop": {"path": path, "url": "https://hooks/services/" + path, "base": "https://hooks/api", "user": "services"}}
	for _, c := range []struct{ endpoint, shown, want, echo, masked string }{
		{`"https://hooks/v1/services/" + $secrets.shop.path`, "https://hooks", "https://hooks/v1/services/" + path, "no /services/" + path, "no /services/***"},
		{`"https://hooks/\($item)/\($secrets["shop"].path | @uri)"`, "https://hooks", "https://hooks/7/T0%2FB0%2Fs3cr-0123456789abc", path, "***"},
		{`"https://hooks/" + ($secrets.shop.path | ascii_upcase)`, "https://hooks", "https://hooks/" + strings.ToUpper(path), strings.ToUpper(path), "***"},
		{`$secrets.shop.url`, "https://***", "https://hooks/services/" + path, "/services/" + path + " " + path[6:], "/*** ***"},
		{`$secrets.shop.base + "/orders/" + .id`, "https://***", "https://hooks/api/orders/order-1", "/api/orders/order-1", "/api/orders/order-1"},
	} {
		open := firstRequest(t, "query: {a: 1}, endpoint: '${ "+c.endpoint+" }'")
		r, access := sent(t, open, secrets)
		got := fmt.Sprintln(open.URL, open.HostIsSecret(), r.URL, access.Mask.Text(c.echo))
		if want := fmt.Sprintln(c.shown+"/***?a=1", c.shown == "https://***", c.want+"?a=1", c.masked); got != want {
			t.Errorf("%s:\n got %swant %s", c.endpoint, got, want)
		}
	}
}

func TestAnotherCompressionFailsByName(t *testing.T) {
	t.Parallel()
	for coding, want := range map[string]string{"br": `content encoding "br"`, "UTF-8": "lamp"} {
		for _, m := range []Message{{ContentType: "text/plain", Data: []byte("lamp")}, {ContentType: "image/png", Data: []byte("\x95\xa9\xa9")}} {
			o := Outcome{Status: 200, Header: map[string]string{"content-encoding": coding}, Message: m}
			if got := fmt.Sprint(answerOptions{}.result(&o)); !strings.Contains(got, want) {
				t.Errorf("%s in %s: got %s", m.ContentType, coding, got)
			}
		}
	}
}

func TestAShortCredentialInTheQueryOfASecretURLIsMasked(t *testing.T) {
	t.Parallel()
	secrets := map[string]map[string]string{"shop": {"url": "https://hooks/in?wait=true&apiKey=k3y-1234&password=a%2Fb%21c"}}
	_, access := sent(t, firstRequest(t, "endpoint: '${ $secrets.shop.url }'"), secrets)
	if got := access.Mask.Text("true: k3y-1234 a/b!c"); got != "true: *** ***" {
		t.Errorf("got %s", got)
	}
}

func TestARefusalLosesItsByteOrderMark(t *testing.T) {
	t.Parallel()
	o := Outcome{Status: 400, Message: Message{ContentType: "application/json", Data: []byte("\ufeff{}")}}
	if got := o.refusal(299).(*Error); got.Detail != "{}" || got.Refusal.Body != "{}" {
		t.Errorf("got %q and %q", got.Detail, got.Refusal.Body)
	}
}
