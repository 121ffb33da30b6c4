package history

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"unicode/utf8"
)

// longestText is the maximum size of a text column in bytes. Four such columns must fit in one PostgreSQL index entry.
const longestText = 512

// Fit returns a version of s that both databases can store and index. Distinct strings stay distinct. Queries also pass their
// arguments through Fit, so a run can still be found by the original string.
func Fit(s string) string {
	if len(s) <= longestText && utf8.ValidString(s) && strings.IndexByte(s, 0) < 0 {
		return s
	}
	sum := sha256.Sum256([]byte(s))
	end := "…" + hex.EncodeToString(sum[:16])
	return Storable(s[:min(len(s), longestText-len(end))]) + end
}

// Storable replaces the bytes that PostgreSQL refuses in a text.
func Storable(s string) string { return strings.ReplaceAll(strings.ToValidUTF8(s, "?"), "\x00", "?") }
