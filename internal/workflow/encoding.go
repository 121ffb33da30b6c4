package workflow

import (
	"regexp"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// compression matches compression schemes in a Content-Encoding. Some servers put other values there, such as "utf-8".
var compression = regexp.MustCompile(`(?i)\b(gzip|br|brotli|zstd|deflate|compress|dcb|dcz|bzip2|xz|lzma|lz4|snappy)\b`)

// IsOtherCompression reports whether a Content-Encoding names a compression that we do not decode: anything but gzip alone.
func IsOtherCompression(coding string) bool {
	return coding != "" && strings.TrimPrefix(strings.ToLower(coding), "x-") != "gzip" && compression.MatchString(coding)
}

// EncodingError returns the error for data that cannot be decompressed. Such data is rejected, because a run would otherwise
// forward the compressed bytes without their Content-Encoding header.
func EncodingError(coding string) *Error {
	return faults.ValidationError("the data has the content encoding %.40q, and cannot be inflated: have it sent uncompressed, or whole in gzip", coding)
}
