package event

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
)

// StructuredStream returns e in the JSON format as a stream, for an event whose data is not in memory. The given reader supplies
// e's Payload. The returned length is the size of the whole document. The data is always base64-encoded, because checking whether
// it is valid JSON or text would require reading all of it first.
func StructuredStream(e *Event, data io.Reader) (doc io.Reader, length int64) {
	bare := *e
	bare.Data, bare.Payload = nil, nil
	head := AppendStructured(nil, &bare)
	head = head[:len(head)-1] // drop the closing brace
	size := e.Size()
	switch {
	case e.SpecVersion != "0.3":
		head = append(head, `,"data_base64":"`...)
	case e.Get("datacontentencoding") != "":
		// The sender has already encoded the data, so copy it without encoding it again.
		head = append(head, `,"data":"`...)
		data = &plainText{data}
	default:
		head = append(head, `,"datacontentencoding":"base64","data":"`...)
	}
	if _, encoded := data.(*plainText); !encoded {
		size = int64(base64.StdEncoding.EncodedLen(int(size)))
		data = &base64Reader{src: data}
	}
	const tail = `"}`
	return io.MultiReader(bytes.NewReader(head), data, bytes.NewReader([]byte(tail))), int64(len(head)) + size + int64(len(tail))
}

// base64Reader encodes src in base64.
type base64Reader struct {
	src  io.Reader
	raw  [24 << 10]byte // a multiple of 3, so that only the last chunk is padded
	text [32 << 10]byte
	left []byte // the encoded bytes that have not been read yet
	err  error
}

func (r *base64Reader) Read(p []byte) (int, error) {
	for len(r.left) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		n, err := io.ReadFull(r.src, r.raw[:])
		if err == io.ErrUnexpectedEOF { // a short last chunk is the normal end; io.ReadFull never wraps this error
			err = io.EOF
		}
		r.err = err
		base64.StdEncoding.Encode(r.text[:], r.raw[:n])
		r.left = r.text[:base64.StdEncoding.EncodedLen(n)]
	}
	n := copy(p, r.left)
	r.left = r.left[n:]
	return n, nil
}

// plainText is a reader that fails on any byte that would need escaping in a JSON string. Text such as base64 passes unchanged.
type plainText struct{ src io.Reader }

func (r *plainText) Read(p []byte) (int, error) {
	n, err := r.src.Read(p)
	for _, c := range p[:n] {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			return 0, fmt.Errorf("%w: it is not in the encoding that it says: byte %#02x", ErrInvalid, c)
		}
	}
	return n, err
}
