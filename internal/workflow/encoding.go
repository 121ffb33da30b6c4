package workflow

import (
	"regexp"
	"strings"
)

// compression finds the compressions in a Content-Encoding. Servers also put words such as "utf-8" there, which mean none.
var compression = regexp.MustCompile(`(?i)\b(gzip|br|brotli|zstd|deflate|compress|dcb|dcz|bzip2|xz|lzma|lz4|snappy)\b`)

// IsOtherCompression reports whether a Content-Encoding is a compression that is not inflated. That includes gzip in a list.
func IsOtherCompression(coding string) bool {
	return coding != "" && strings.TrimPrefix(strings.ToLower(coding), "x-") != "gzip" && compression.MatchString(coding)
}

// EncodingError is the error for data that stays compressed. A run would pass it on without its Content-Encoding.
func EncodingError(coding string) *Error {
	return validationError("the data has the content encoding %.40q, and cannot be inflated: have it sent uncompressed, or whole in gzip", coding)
}
