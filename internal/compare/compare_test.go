package compare

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func answer(status int, edit ...func(*event.Event)) *Answer {
	e := &event.Event{SpecVersion: "1.0", ID: "1", Source: "/s", Type: "t", DataContentType: "application/json"}
	for _, f := range edit {
		f(e)
	}
	return &Answer{Status: status, Event: e}
}

func data(text string) func(*event.Event) {
	return func(e *event.Event) { e.Data = []byte(text) }
}

func kind(text string) func(*event.Event) { return func(e *event.Event) { e.DataContentType = text } }

func attributes(all ...string) func(*event.Event) {
	return func(e *event.Event) {
		for i := 0; i < len(all); i += 2 {
			e.Attributes = append(e.Attributes, event.Attribute{Name: all[i], Value: all[i+1]})
		}
	}
}

func TestDifferencesAreFoundWhereTheyAre(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name         string
		step, shadow *Answer
		want         string
	}{
		{"the same", answer(200, data(`{"a":1}`)), answer(201, data(`{"a":1}`)), ""},
		{"status", answer(200), &Answer{Status: 500}, "status: 200, 500"},
		{"both refuse", &Answer{Status: 400}, &Answer{Status: 404}, ""},
		{"no event", answer(200), &Answer{Status: 204}, "answer: an event, no event"},
		{"unusable", answer(200), &Answer{Status: 200, Problem: "no id"}, "answer: an event, unusable: no id"},
		{"neither has one", &Answer{Status: 202}, &Answer{Status: 204}, ""},
		{
			"what is another each time", answer(200, attributes("time", "a", "traceparent", "b", "subject", "s")),
			answer(200, attributes("subject", "s", "time", "c"), func(e *event.Event) { e.ID = "2" }), "",
		},
		{
			"type and attributes", answer(200, attributes("subject", "s")), answer(200, attributes("extra", "x"), func(e *event.Event) { e.Type = "u" }),
			"type: t, u; attribute subject: s, nothing; attribute extra: nothing, x",
		},
		{"JSON in another order", answer(200, data(`{"a": 1.0, "b": [true, null, "x"]}`)), answer(200, data(`{"b":[true,null,"\u0078"],"a":1}`)), ""},
		{
			"a JSON type of its own", answer(200, kind("application/vnd.x+json; charset=utf-8"), data(`{"a":1}`)),
			answer(200, kind("application/vnd.x+json"), data(`{ "a":1 }`)), "",
		},
		{
			"JSON", answer(200, data(`{"a":1,"b":{"c":"x"},"d":[{"e":1},{"e":2}],"f":0}`)), answer(200, data(`{"a":2,"b":{"c":[]},"d":[{"e":3},{"e":4},5],"g":null}`)),
			`data: 49 bytes, 53 bytes; data.a: 1, 2; data.b.c: "x", a list of 0; data.d: a list of 2, a list of 3; data.d[].e: 1, 3; data.f: 0, nothing; data.g: nothing, null`,
		},
		{
			"large whole numbers", answer(200, data(`[9007199254740993]`)), answer(200, data(`[9007199254740992]`)),
			"data: 18 bytes, 18 bytes; data[]: 9007199254740993, 9007199254740992",
		},
		{
			"numbers beyond all bounds", answer(200, data(`[1e999999999]`)), answer(200, data(`[1e999999998]`)),
			"data: 13 bytes, 13 bytes; data[]: 1e999999999, 1e999999998",
		},
		{"an object and none", answer(200, data(`{}`)), answer(200, data(`null`)), "data: 2 bytes, 4 bytes; value of data: an object of 0, null"},
		{"no JSON, whatever it says", answer(200, data(`{} x`)), answer(200, data(`{} y`)), "data: 4 bytes, 4 bytes; text of data: {} x, {} y"},
		{
			"text", answer(200, kind("text/plain"), data("ä"+strings.Repeat("é", 100)+"abc")), answer(200, kind("text/plain"), data("ä"+strings.Repeat("é", 100)+"xyz")),
			"data: 205 bytes, 205 bytes; text of data: " + strings.Repeat("é", 15) + "abc, " + strings.Repeat("é", 15) + "xyz",
		},
		{"bytes", answer(200, kind("image/png"), data("\xff\x00")), answer(200, kind("image/png"), data("\xff\x01\x02")), "data: 2 bytes, 3 bytes"},
	} {
		var got []string
		for _, d := range differences(tt.step, tt.shadow) {
			got = append(got, fmt.Sprintf("%s: %s, %s", d.at, d.step, d.shadow))
		}
		if text := strings.Join(got, "; "); text != tt.want {
			t.Errorf("%s: got\n%s\nwant\n%s", tt.name, text, tt.want)
		}
	}
}

// A report stays small, whatever the steps answer.
func TestWhatIsKeptIsBounded(t *testing.T) {
	t.Parallel()
	r := NewReport()
	long := strings.Repeat("ü", 500)
	const events = 100
	for i := range events {
		var a, b strings.Builder
		for k := range 20 {
			fmt.Fprintf(&a, `%q:%q,`, fmt.Sprint(long, i, k), long)
			fmt.Fprintf(&b, `%q:%d,`, fmt.Sprint(i, "-", k), k)
		}
		e := &event.Event{ID: long, Source: long}
		step := answer(200, data("{"+a.String()+`"z":1}`), attributes(fmt.Sprint("a", i), long))
		r.Add(e, step, answer(200, data("{"+b.String()+`"z":1}`)))
		r.Add(e, step, &Answer{Problem: long})
	}
	got := r.Summary(true)
	size := len(got.Problem)
	for _, d := range got.Differences {
		size += len(d.At) + len(d.ID) + len(d.Source) + len(d.Step) + len(d.Shadow)
	}
	if len(got.Differences) != maxPaths || size > 20<<10 || got.Different != events || got.Failed != events {
		t.Errorf("%d differences are kept in %d bytes, and %+v", len(got.Differences), size, got.Counts)
	}
}

func TestPayloadsAreForThoseWhoMaySeeThem(t *testing.T) {
	t.Parallel()
	r := NewReport()
	r.Add(&event.Event{ID: "1"}, answer(200, data(`{"name":"secret"}`), attributes("subject", "secret")), answer(200, data(`{"name":"Secret"}`)))
	if all := fmt.Sprint(r.Summary(true)); !strings.Contains(all, "data.name") || !strings.Contains(all, `"secret"`) {
		t.Errorf("who may see it is told %s", all)
	}
	some := fmt.Sprint(r.Summary(false))
	if strings.Contains(some, "ecret") || strings.Contains(some, "name") || !strings.Contains(some, "attribute subject") {
		t.Errorf("others are told %s", some)
	}
}

func TestTimesAreThoseOfEventsThatBothHaveAnswered(t *testing.T) {
	t.Parallel()
	r := NewReport()
	for i := range 100 {
		r.Add(&event.Event{}, &Answer{Status: 202, Took: time.Duration(i) * time.Millisecond}, &Answer{Status: 202, Took: time.Second})
	}
	r.Add(&event.Event{}, &Answer{Status: 202, Took: time.Hour}, &Answer{})
	r.Skip()
	got := r.Summary(false)
	n := int64(0)
	for _, c := range got.Step {
		n += c.Calls
	}
	if last := got.Step[len(got.Step)-1].Took; n != 100 || last < 94*time.Millisecond || last > 104*time.Millisecond {
		t.Errorf("%d calls, the longest %v", n, last)
	}
	if len(got.Shadow) != 1 || (got.Shadow[0].Took-time.Second).Abs() > 50*time.Millisecond || got.Failed != 1 || got.Skipped != 1 {
		t.Errorf("the summary is %+v", got)
	}
}

func TestOfLargeAnswersTheDigestIsCompared(t *testing.T) {
	t.Parallel()
	const most = 1 << 20
	d := Digests{InMemory: func() int { return 4 }, Most: func() int64 { return most }}
	large := func(content []byte, head int) *Answer {
		p, err := d.Store(t.Context(), event.Incoming{Head: content[:head], Rest: bytes.NewReader(content[head:]), Length: -1})
		if err != nil {
			t.Fatal(err)
		}
		return answer(200, func(e *event.Event) { e.Payload = p })
	}
	content := bytes.Repeat([]byte("x"), most)
	other := bytes.Clone(content)
	other[most/2] = 'y'
	for _, same := range []*Answer{large(content, 0), large(content, 7), answer(200, data(string(content)))} {
		if got := differences(large(content, most), same); got != nil {
			t.Errorf("the same data differs in %v", got)
		}
	}
	if got := differences(answer(200, data(string(content))), large(other, 0)); len(got) != 1 || got[0].at != "data" {
		t.Errorf("other data differs in %v", got)
	}
	if _, err := d.Store(t.Context(), event.Incoming{Rest: io.MultiReader(bytes.NewReader(content), strings.NewReader("z"))}); !errors.Is(err, event.ErrPayloadTooLarge) {
		t.Errorf("what is too large is answered %v", err)
	}
	if _, err := large(content, 0).Event.Payload.Open(t.Context()); !errors.Is(err, event.ErrPayloadGone) {
		t.Errorf("it can be read: %v", err)
	}
}
