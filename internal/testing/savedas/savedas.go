// Package savedas encodes a text as Windows programs save it.
package savedas

import (
	"encoding/binary"
	"strings"
	"unicode/utf16"
)

// Notepad returns text in UTF-8 with a byte order mark and CRLF.
func Notepad(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") }

// PowerShell is like Notepad, in little-endian UTF-16.
func PowerShell(text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(Notepad(text))) {
		b = binary.LittleEndian.AppendUint16(b, unit)
	}
	return string(b)
}
