package mapping

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func record(key, value string, headers ...string) *Record {
	r := &Record{ID: "wrapped", Source: "/s", Subject: "s", Time: time.UnixMilli(1500), Key: key, Value: []byte(value), Null: value == ""}
	for pair := range slices.Chunk(headers, 2) {
		r.Headers = append(r.Headers, event.Attribute{Name: pair[0], Value: pair[1]})
	}
	return r
}

// asPosted returns e's HTTP headers, and fails unless they would be accepted in a post.
func asPosted(t *testing.T, e *event.Event) (lines []string) {
	t.Helper()
	var fields []event.Attribute
	body := event.AppendMessage(func(name, value string) {
		fields, lines = append(fields, event.Attribute{Name: name, Value: value}), append(lines, name+"="+value)
	}, e, event.StructuredOnly(e))
	if _, err := event.FromFields(fields, body); err != nil {
		t.Error(err)
	}
	return lines
}

func TestRecordsBecomeEvents(t *testing.T) {
	const structured = `{"specversion":"1.0","id":"own","source":"/s","type":"t","partitionkey":"mine"}`
	binary := []string{"ce_specversion", "1.0", "ce_id", `"a%20é"`, "ce_source", "/s", "ce_type", "t", "content-encoding", "gzip"}
	var many []string
	for i := range 500 {
		many = append(many, fmt.Sprint("h", i), "v")
	}
	for name, c := range map[string]struct {
		binding          *Binding
		in               *Record
		want             string
		invalid, omitted bool
	}{
		"plain": {
			in:   record("k", "{}", "content-type", "application/json", "x-tenant_id", "7", "raw", "\x00"),
			want: "ce-type=dev.knative.kafka.event ce-key=k ce-partitionkey=k ce-time=1970-01-01T00:00:01.5Z content-type=application/json ce-kafkaheaderxtenantid=7 ce-kafkaheaderraw=AA==",
		},
		"tombstone":        {in: record("\xff", ""), want: "ce-tombstone=true ce-key=/w== ce-binarykey=/w=="},
		"binary mode":      {in: record("k", "x", binary...), want: "ce-id=%22a%2520%C3%A9%22 ce-partitionkey=k content-encoding=gzip"},
		"structured":       {in: record("k", structured, "content-type", event.StructuredContentType), want: "ce-id=own ce-partitionkey=mine"},
		"bare on NATS":     {binding: NATS, in: record("k", structured), want: "ce-id=own"},
		"a lookalike":      {binding: NATS, in: record("k", `["specversion"]`), want: "ce-id=wrapped"},
		"no type":          {in: record("k", "x", binary[:6]...), want: "ce-id=wrapped ce-kafkaheadercesource=/s", invalid: true},
		"broken JSON":      {in: record("k", "{", "content-type", event.StructuredContentType), want: "ce-id=wrapped", invalid: true},
		"a long key":       {in: record(strings.Repeat("k", 40_000), "x"), want: "ce-id=wrapped", invalid: true},
		"a long header":    {in: record("k", "x", "a", "1", "b", strings.Repeat("é", 5000), "c", "3"), want: "ce-kafkaheadera=1 ce-kafkaheaderc=3", omitted: true},
		"too many headers": {in: record("k", "x", many...), want: "ce-kafkaheaderh499=v", omitted: true},
	} {
		t.Run(name, func(t *testing.T) {
			got := cmp.Or(c.binding, Kafka).Read(c.in)
			if (got.Invalid != nil) != c.invalid || got.HeadersOmitted != c.omitted || got.Wrapped != (got.Event.ID == "wrapped") {
				t.Errorf("got %+v", got)
			}
			lines := asPosted(t, got.Event)
			for want := range strings.FieldsSeq(c.want) {
				if !slices.Contains(lines, want) {
					t.Errorf("%s is missing in %.80q", want, lines)
				}
			}
		})
	}
}

func FuzzWrappedRecordsAreValidAndKeepTheirKeys(f *testing.F) {
	f.Add("\xff\x00", "", "content-type", "a\r\nb: c")
	f.Add("YQ==", "x", "traceparent", " \xff")
	f.Add(strings.Repeat("\x00", 5376), "x", strings.Repeat("n", 200), "")
	f.Fuzz(func(t *testing.T, key, value, name, header string) {
		got := Kafka.Read(record(key, value, name, header))
		asPosted(t, got.Event)
		back, null := Write(got.Event, "")
		if got.Wrapped && got.Invalid == nil && (back.Key != key || string(back.Data) != value || null != (value == "")) {
			t.Errorf("wrote %q, %q, null: %v", back.Key, back.Data, null)
		}
	})
}
