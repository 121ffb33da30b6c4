package transport

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// roundTrip encodes a record into a batch, and decodes it again.
func roundTrip(t *testing.T, r *backend.Record) (Record, backend.Record) {
	t.Helper()
	b := BeginBatch(nil)
	b = appendEvent(b, 0, &backend.Record{Data: []byte("another")}, false)
	b = appendEvent(b, 1, r, false)
	EndBatch(b, 0, 2, 1700000000000)
	read := ReadBatches(b)
	if !read.Next() {
		t.Fatalf("no batch: %v", read.Err)
	}
	var w Record
	for range 2 {
		if !read.Record(&w) {
			t.Fatalf("no record: %v", read.Err)
		}
	}
	var back backend.Record
	DecodeEvent(&w, &back)
	if w.Offset != 1 || w.Timestamp != 1700000000000 || read.Last != 1 {
		t.Errorf("offset %d, time %d, last %d", w.Offset, w.Timestamp, read.Last)
	}
	return w, back
}

func checkSame(t *testing.T, got, want *backend.Record) {
	t.Helper()
	if got.Key != want.Key || !bytes.Equal(got.Data, want.Data) || !slices.Equal(got.Header, want.Header) {
		t.Errorf("%q came back as %q", want, got)
	}
}

// The expected encoding is from section 3.2 of the CloudEvents Kafka protocol binding.
func TestAttributesTravelAsTheBindingSays(t *testing.T) {
	t.Parallel()
	r := &backend.Record{Key: "k", Data: []byte("data"), Header: []backend.Header{
		{Name: "ce-specversion", Value: "1.0"},
		{Name: "ce-source", Value: "/%C5%BElu%C5%A5"}, // as the HTTP binding encodes it
		{Name: "content-type", Value: "text/plain"},
		{Name: "sidestep-x", Value: "%20"},
	}}
	w, back := roundTrip(t, r)
	want := []wireHeader{
		{[]byte("ce_specversion"), []byte("1.0")},
		{[]byte("ce_source"), []byte("/žluť")},
		{[]byte("content-type"), []byte("text/plain")},
		{[]byte("sidestep-x"), []byte("%20")},
	}
	for i := range want {
		if !bytes.Equal(w.headers[i].name, want[i].name) || !bytes.Equal(w.headers[i].value, want[i].value) {
			t.Errorf("header %d: %s: %s, want %s: %s", i, w.headers[i].name, w.headers[i].value, want[i].name, want[i].value)
		}
	}
	if string(w.Key) != "k" || string(w.Value) != "data" {
		t.Errorf("key %q, value %q", w.Key, w.Value)
	}
	checkSame(t, &back, r)
}

func TestHeadersThatWouldBeTakenForOthersAreNot(t *testing.T) {
	t.Parallel()
	checkBack := func(h ...backend.Header) {
		t.Helper()
		r := &backend.Record{Header: h}
		_, back := roundTrip(t, r)
		checkSame(t, &back, r)
	}
	for _, name := range []string{"ce-", "ce_", "ce_id", "ce-id", "CE-id", ":ce-id", ":", "::", "", "ce", "c"} {
		for _, value := range []string{"", "plain", "%", "%2", "%20", "%2a", "%41", "%C3%A9", "é", " ", "\"", "\x00\xff", "a%20b%"} {
			checkBack(backend.Header{Name: name, Value: value}, backend.Header{Name: name, Value: value})
		}
	}
}

func FuzzRecord(f *testing.F) {
	f.Add("key", "ce-id", "1%20", "content-type", "text/plain", []byte("data"))
	f.Add("", "ce_id", "%", ":x", "\xff", []byte(nil))
	f.Fuzz(func(t *testing.T, key, name1, value1, name2, value2 string, data []byte) {
		r := &backend.Record{Key: key, Data: data, Header: []backend.Header{{Name: name1, Value: value1}, {Name: name2, Value: value2}}}
		_, back := roundTrip(t, r)
		checkSame(t, &back, r)
		n := len(appendEvent(nil, 0, r, false))
		if limit := r.Size() + 64; n > limit {
			t.Errorf("a record of %d bytes takes %d, which max.message.bytes does not allow for", r.Size(), n)
		}
	})
}

// FuzzBatch parses arbitrary bytes as record batches, as a faulty or fake broker might send them.
func FuzzBatch(f *testing.F) {
	b := BeginBatch(nil)
	b = appendEvent(b, 0, &backend.Record{Key: "k", Header: []backend.Header{{Name: "ce-a", Value: "b"}}, Data: []byte("d")}, false)
	EndBatch(b, 0, 1, 1)
	f.Add(b, false)
	f.Add(append(b, b...), true)
	f.Fuzz(func(t *testing.T, p []byte, mend bool) {
		if mend && len(p) >= BatchHeaderBytes { // repair the header, or no mutation would pass the checksum
			binary.BigEndian.PutUint32(p[batchLengthAt:], uint32(len(p)-12))
			p[batchMagicAt] = 2
			binary.BigEndian.PutUint32(p[batchCRCAt:], crcOf(p))
		}
		r := ReadBatches(p)
		var total int
		for r.Next() {
			var w Record
			for r.Record(&w) {
				if w.Offset < r.First || w.Offset > r.Last {
					t.Fatalf("offset %d of a batch from %d to %d", w.Offset, r.First, r.Last)
				}
				var d backend.Record
				DecodeEvent(&w, &d)
				total += d.Size()
			}
		}
		if r.attributes&attrCompression == 0 && total > 64*len(p)+1024 {
			t.Errorf("%d bytes of records from %d", total, len(p))
		}
	})
}

func crcOf(b []byte) uint32 { return checksum(b[batchAttrAt:]) }

// FuzzFetch parses arbitrary bytes as a fetch response.
func FuzzFetch(f *testing.F) {
	f.Add([]byte{0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0})
	f.Fuzz(func(_ *testing.T, p []byte) {
		var a fetchAnswer
		_ = parseFetch(p, &a)
	})
}
