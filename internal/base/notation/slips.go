package notation

import (
	"math/bits"
	"regexp"
	"strings"
	"unicode/utf16"
)

// Secret strips the byte order mark and the final line break that an editor may have added to a secret's file. It also decodes
// UTF-16 with a byte order mark, which is what ">" writes in Windows PowerShell.
func Secret(content string) string {
	if little := strings.HasPrefix(content, "\xff\xfe"); len(content)%2 == 0 && (little || strings.HasPrefix(content, "\xfe\xff")) {
		units := make([]uint16, len(content)/2)
		for i := range units {
			if units[i] = uint16(content[2*i])<<8 | uint16(content[2*i+1]); little {
				units[i] = bits.ReverseBytes16(units[i])
			}
		}
		content = string(utf16.Decode(units))
	}
	return strings.TrimRight(strings.TrimPrefix(content, "\ufeff"), "\r\n")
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
