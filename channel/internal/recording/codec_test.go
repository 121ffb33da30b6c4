package recording

import (
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

// fill sets every field to a distinct value, so that a round trip exposes any field that the coder omits.
func fill(v reflect.Value, n *int) {
	*n++
	switch v.Kind() {
	case reflect.Struct:
		if t, is := v.Addr().Interface().(*time.Time); is {
			*t = time.UnixMicro(int64(*n)).UTC()
			return
		}
		for i := range v.NumField() {
			if fill(v.Field(i), n); v.Type().Field(i).Name == "Namespace" {
				v.Field(i).SetString("ns")
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), n)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), n)
	case reflect.Map:
		v.Set(reflect.ValueOf(map[string]string{"a": strconv.Itoa(*n), "b": ""}))
	case reflect.String:
		v.SetString(strconv.Itoa(*n))
	case reflect.Bool:
		v.SetBool(true)
	default:
		v.Set(reflect.ValueOf(*n).Convert(v.Type()))
	}
}

func fullRecord() (want history.Batch, _ []byte) {
	fill(reflect.ValueOf(&want).Elem(), new(int))
	want.Entries = append(want.Entries, history.Entry{Key: history.Key{Namespace: "ns"}, Steps: make([]history.Step, 3)})
	var c coder
	c.putDefinition(&want.Definitions[0])
	c.put('?', func() { c.texts(new("an item of a later release")) })
	c.putEntry(&want.Entries[0])
	c.put(entryTag, func() {
		c.entry(&want.Entries[1])
		c.texts(new("a field of a later release"))
	})
	c.putGap(&want.Gaps[0])
	return want, c.data
}

func TestARecordKeepsEveryField(t *testing.T) {
	want, record := fullRecord()
	var got history.Batch
	if err := decode(record, "ns", &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v\nwant %+v", got, err, want)
	}
}

func TestADamagedRecordGivesNoPartOfAnEntry(t *testing.T) {
	want, record := fullRecord()
	for i := range record {
		var cut history.Batch
		if _ = decode(record[:i], "ns", &cut); len(cut.Entries) > 0 && !reflect.DeepEqual(cut.Entries, want.Entries[:len(cut.Entries)]) {
			t.Fatalf("cut at %d: got %+v", i, cut.Entries)
		}
		record[i] ^= 0xff
		_ = decode(record, "ns", new(history.Batch)) // it must not panic
		record[i] ^= 0xff
	}
}

func TestDecode_ReadsTheEntriesOfOlderReleases(t *testing.T) {
	want := []history.Entry{{ID: "1", Steps: []history.Step{{Task: "a"}}}}
	// The last 9 bytes encode Step.ColdStart, Step.Pod, Entry.Labelled, Step.Queued, how the event came, Step.Round and Step.Sent.
	// The 2 before them encode Step.Caller and Entry.Files.
	for _, newer := range []int{2, 5, 6, 9, 11} {
		var c coder
		c.put(entryTag, func() {
			c.entry(&want[0])
			c.data = c.data[:len(c.data)-newer]
		})
		var got history.Batch
		if err := decode(c.data, "", &got); err != nil || !reflect.DeepEqual(got.Entries, want) {
			t.Errorf("got %+v, %v", got, err)
		}
	}
}
