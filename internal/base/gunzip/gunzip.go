// Package gunzip safely decompresses untrusted data, which can expand a thousandfold.
package gunzip

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"strings"
)

// These errors are returned by the function Bytes.
var (
	ErrTooLarge = errors.New("the inflated data is too large")
	ErrInvalid  = errors.New("the data is not in gzip, as its Content-Encoding says")
)

// Is reports whether a Content-Encoding is gzip.
func Is(coding string) bool {
	return strings.EqualFold(coding, "gzip") || strings.EqualFold(coding, "x-gzip")
}

// Bytes decompresses data, and fails if the result's size in bytes exceeds the limit. Before allocating the result, it calls
// reserve(size), which can refuse by returning an error.
func Bytes(data []byte, limit int, reserve func(bytes int) error) ([]byte, error) {
	if len(data) == 0 {
		return data, nil
	}
	var size int64
	z, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		size, err = io.Copy(io.Discard, io.LimitReader(z, int64(limit)+1))
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	case size > int64(limit):
		return nil, ErrTooLarge
	}
	if err := errors.Join(reserve(int(size)), z.Reset(bytes.NewReader(data))); err != nil {
		return nil, err
	}
	inflated := make([]byte, size)
	_, err = io.ReadFull(z, inflated)
	return inflated, err
}
