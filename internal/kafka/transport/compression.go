package transport

import (
	"bytes"
	"fmt"

	"github.com/segmentio/kafka-go/compress"
)

// CodecOf returns the compression codec with the given name, or nil for "".
func CodecOf(name string) (compress.Codec, error) {
	switch name {
	case "":
		return nil, nil
	case "gzip":
		return &compress.GzipCodec, nil
	case "snappy":
		return &compress.SnappyCodec, nil
	case "lz4":
		return &compress.Lz4Codec, nil
	case "zstd":
		return &compress.ZstdCodec, nil
	}
	return nil, fmt.Errorf("kafka: compression %q: gzip, snappy, lz4 and zstd are possible", name)
}

// compress compresses the records of the batch at dst[from:], unless that saves no space. It must be called before EndBatch.
func (c *Cluster) compress(dst []byte, from int) []byte {
	if c.codec == nil {
		return dst
	}
	records := dst[from+BatchHeaderBytes:]
	var packed bytes.Buffer
	packed.Grow(len(records) / 2)
	w := c.codec.NewWriter(&packed)
	_, err := w.Write(records)
	if closed := w.Close(); err != nil || closed != nil || packed.Len() >= len(records) {
		return dst
	}
	dst[from+batchAttrAt+1] |= byte(c.codec.Code())
	return append(dst[:from+BatchHeaderBytes], packed.Bytes()...)
}
