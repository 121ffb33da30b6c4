package values

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"sync"
)

// decoder parses JSON in one pass, without copying. encoding/json copies and scans the input twice, which took 10% of a run's time.
type decoder struct {
	text   bytes.Buffer
	tokens jsontext.Decoder
}

var decoders = sync.Pool{New: func() any { return new(decoder) }}

// DecodeAll is like decode, for input that is known to be within the size limits.
func DecodeAll(text []byte) (any, error) {
	d := decoders.Get().(*decoder)
	defer decoders.Put(d)
	defer d.reset(nil) // the pool must not keep the text alive
	d.reset(text)
	data, err := d.value()
	if err != nil { // use encoding/json's error message, because workflows may match on it
		if worded := json.NewDecoder(bytes.NewReader(text)).Decode(new(unread)); worded != nil {
			err = worded
		}
		return nil, err
	}
	if len(bytes.TrimLeft(text[d.tokens.InputOffset():], " \t\r\n")) > 0 {
		return nil, errors.New("there is more after the first value")
	}
	return data, nil
}

func (d *decoder) reset(text []byte) {
	d.text = *bytes.NewBuffer(text)
	d.tokens.Reset(&d.text, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// value reads the next value. jsontext checks the syntax, and limits the depth.
func (d *decoder) value() (any, error) {
	token, err := d.tokens.ReadToken()
	if err != nil {
		return nil, err
	}
	switch token.Kind() {
	case jsontext.KindBeginObject:
		return d.object()
	case jsontext.KindBeginArray:
		return d.list()
	case jsontext.KindString:
		return token.String(), nil
	case jsontext.KindNumber:
		return json.Number(token.String()), nil
	case jsontext.KindTrue, jsontext.KindFalse:
		return token.Bool(), nil
	}
	return nil, nil
}

func (d *decoder) object() (map[string]any, error) {
	members := map[string]any{}
	for {
		token, err := d.tokens.ReadToken()
		if err != nil || token.Kind() == jsontext.KindEndObject {
			return members, err
		}
		key := token.String() // copy the key now, because the next read invalidates the token
		if members[key], err = d.value(); err != nil {
			return nil, err
		}
	}
}

func (d *decoder) list() ([]any, error) {
	all := []any{}
	for d.tokens.PeekKind() != jsontext.KindEndArray {
		item, err := d.value()
		if err != nil {
			return nil, err
		}
		all = append(all, item)
	}
	_, err := d.tokens.ReadToken()
	return all, err
}
