package notation

import (
	"bytes"
	"math/bits"
	"regexp"
	"strings"
	"unicode/utf16"
)

// Secret decodes a secret's file with UTF8, and strips the final line break that an editor may have added.
func Secret(content string) string { return strings.TrimRight(string(UTF8([]byte(content))), "\r\n") }

// UTF8 strips a text's byte order mark. It also decodes UTF-16 with that mark, which is what ">" writes in Windows PowerShell.
func UTF8(text []byte) []byte {
	if little := bytes.HasPrefix(text, []byte("\xff\xfe")); len(text)%2 == 0 && (little || bytes.HasPrefix(text, []byte("\xfe\xff"))) {
		units := make([]uint16, len(text)/2)
		for i := range units {
			if units[i] = uint16(text[2*i])<<8 | uint16(text[2*i+1]); little {
				units[i] = bits.ReverseBytes16(units[i])
			}
		}
		text = []byte(string(utf16.Decode(units)))
	}
	return bytes.TrimPrefix(text, []byte("\ufeff"))
}

var calendarUnit = regexp.MustCompile(`^P[^T]*[1-9][0-9.,]*[YM]`)

// MonthWarning returns a warning if text is a duration with months or years, and otherwise "".
func MonthWarning(text string) string {
	if _, err := ParseISODuration(text); err != nil || !calendarUnit.MatchString(text) {
		return ""
	}
	return "counts a month as 30.44 days and a year as 365.24, whatever the calendar says: write days, such as P30D or P365D; a minute is PT1M"
}

// PrefixWarning returns a warning if the prefix of a key looks like a misspelt "sidestep.dev/", and otherwise "".
func PrefixWarning(key string) string {
	const own = "sidestep.dev"
	prefix, name, found := strings.Cut(key, "/")
	if !found {
		prefix, name, found = strings.Cut(key, ".dev.")
	}
	low := strings.ToLower(prefix)
	if product, _, _ := strings.Cut(low, "."); !found || prefix == own || product != "sidestep" && fewEdits(low, own, 2) > 2 {
		return ""
	}
	return "has no effect with this prefix: write " + own + "/" + name
}
