//go:build !lean

package transport

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/segmentio/kafka-go/protocol"
)

// fill gives every string and slice in v a length.
func fill(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString("text")
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fill(v.Index(0))
	case reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i))
		}
	}
}

// This test fails if a newer kafka-go lays out an answer in a way that the check does not know.
func TestTheCheckOfAnswersAgreesWithKafkaGoInEveryVersion(t *testing.T) {
	for api, empty := range checkedAnswers {
		answer := reflect.New(reflect.TypeOf(empty))
		fill(answer.Elem())
		for version := api.MinVersion(); version <= api.MaxVersion(); version++ {
			var encoded bytes.Buffer
			if err := protocol.WriteResponse(&encoded, version, 1, answer.Interface().(protocol.Message)); err != nil {
				t.Fatal(err)
			}
			whole := encoded.Len() - answerHeaderBytes
			for size := range whole + 1 {
				if _, err := readChecked(bytes.NewReader(encoded.Bytes()), size, api, version); (err == nil) != (size == whole) {
					t.Errorf("%v, version %d, %d of %d bytes: %v", api, version, size, whole, err)
				}
			}
		}
	}
}
