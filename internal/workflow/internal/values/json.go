package values

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/url"
	"strconv"
	"strings"

	"github.com/itchyny/gojq"
)

// ErrTooManyValues rejects JSON that would exceed MaxData, before hundreds of megabytes are spent on decoding it.
var ErrTooManyValues = errors.New("it has too many values")

// Decode parses JSON. Numbers keep their spelling, as json.Number.
func Decode(text []byte) (data any, err error) {
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	if len(text) > MaxData/NodeSize && SurveyJSON(text).Nodes > MaxData/NodeSize {
		if err := json.Unmarshal(text, new(unread)); err != nil {
			return nil, err
		}
		return nil, ErrTooManyValues
	}
	return DecodeAll(text)
}

// unread is a json.Unmarshaler that discards its input.
type unread struct{}

func (*unread) UnmarshalJSON([]byte) error { return nil }

func Encode(data any) []byte {
	text, _ := gojq.Marshal(data) // gojq.Marshal never fails
	return text
}

// ScalarText returns a string, number or boolean as text.
func ScalarText(data any) (text string, isScalar bool) {
	switch v := data.(type) {
	case string:
		return v, true
	case nil, []any, map[string]any:
		return "", false
	}
	return string(Encode(data)), true
}

// KindOf names the type of data, for messages.
func KindOf(data any) string {
	switch data.(type) {
	case nil:
		return "null"
	case []any:
		return "a list"
	case map[string]any:
		return "an object"
	}
	return "a " + gojq.TypeOf(data)
}

func Object(data any) map[string]any {
	members, _ := data.(map[string]any)
	return members
}

func Items(data any) []any {
	all, _ := data.([]any)
	return all
}

// TextOf returns a string, number or boolean as a string, and "" for anything else.
func TextOf(data any) string {
	text, _ := ScalarText(data)
	return text
}

func TextsOf(list []any) (texts []string) {
	for _, item := range list {
		texts = append(texts, TextOf(item))
	}
	return texts
}

func IsContainer(data any) bool {
	switch data.(type) {
	case []any, map[string]any:
		return true
	}
	return false
}

var pointerUnescapes = strings.NewReplacer("~1", "/", "~0", "~")

// Follow returns the part of a document that a reference such as #/a/b names, or nil.
func Follow(document any, reference string) any {
	if unescaped, err := url.PathUnescape(reference); err == nil {
		reference = unescaped
	}
	segments := strings.SplitN(reference, "/", MaxDepth+3)[1:] // limit the split, since no document is nested deeper than MaxDepth
	for _, segment := range segments {
		items, _ := document.([]any)
		members, _ := document.(map[string]any)
		document = members[pointerUnescapes.Replace(segment)]
		if i, err := strconv.Atoi(segment); err == nil && i >= 0 && i < len(items) {
			document = items[i]
		}
	}
	return document
}
