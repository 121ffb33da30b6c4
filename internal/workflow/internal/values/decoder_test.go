package values

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

// Our decoder must agree with encoding/json, because runs that were stored using encoding/json must replay with the same data.
func FuzzJSONIsReadAsTheStandardLibraryReadsIt(f *testing.F) {
	for _, text := range []string{
		"", " ", "1", "01", "1x", "-0.10e+400", "truex", "[] []", "[1,]", "[}", `{"a"}`, `{"a":}`, `{"a":1,"a":[null,false,{}]}`, `{"a`,
		`"\ud800 \ud83d\ude00 \udc00\ud800\u0041"`, "{\"\xff\":\"\xe2\x82\"}", "\"\n\"",
		strings.Repeat("[", 10_001) + strings.Repeat("]", 10_001),
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var want any
		d := json.NewDecoder(strings.NewReader(text))
		d.UseNumber()
		wantErr := d.Decode(&want)
		if wantErr == nil && !json.Valid([]byte(text)) {
			want, wantErr = nil, errors.New("there is more after the first value")
		}
		given := []byte(text)
		got, err := DecodeAll(given)
		if string(given) != text {
			t.Errorf("the text has become %q", given)
		}
		clear(given) // wipe the input, to check that the decoded data does not alias it
		if !reflect.DeepEqual(got, want) || fmt.Sprint(err) != fmt.Sprint(wantErr) {
			t.Errorf("got %#v, %v; want %#v, %v", got, err, want, wantErr)
		}
	})
}
