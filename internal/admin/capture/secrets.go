package capture

import (
	"net"
	"net/url"
	"regexp"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/address"
)

// hidden replaces a possible secret.
const hidden = address.Hidden

// Hidden reports whether part of an address has been masked.
func Hidden(of string) bool { return strings.Contains(of, hidden) }

// Address masks possible secrets in an address, like address.Display. Channel names stay readable. So does the path of a loopback URL,
// which a replay needs and which is no secret.
func Address(of string) string {
	if !strings.Contains(of, "://") {
		return Text(of)
	}
	u, err := url.Parse(of)
	switch {
	case err != nil || !IsLocal(u):
		return address.Display(of)
	case u.User == nil && u.RawQuery == "":
		return of
	}
	if u.User != nil {
		u.User = url.User(hidden)
	}
	if u.RawQuery != "" {
		u.RawQuery = hidden
	}
	return u.String()
}

// IsLocal reports whether a URL leads to this machine.
func IsLocal(u *url.URL) bool {
	ip := net.ParseIP(u.Hostname())
	return strings.EqualFold(u.Hostname(), "localhost") || ip != nil && ip.IsLoopback()
}

const (
	secretWords = `(?:passw|passphrase|pwd|secret|token|jwt|bearer|authorization|signature|credential|cookie|sess(?:ion)?[-_]?id|` +
		`connection[-_]?string|(?:api|access|account|auth|encryption|master|private|shared|signing|storage)[-_]?key)`
	secretName = `(?:[\w-]*` + secretWords + `[\w-]*|\bsig)`
)

// Patterns of possible secrets in a text.
var (
	userInfo   = regexp.MustCompile(`(://)[^/@\s"']+@`)
	dataSource = regexp.MustCompile(`[\w.+-]+:[^\s"'@/]+(@(?:tcp|unix)\()`)     // a DSN of Go's MySQL driver
	ourLink    = regexp.MustCompile(`(/_answer/)[\w.=-]+|(/claims/)[\w-]{22,}`) // Sidestep's signed answer and payload URLs
	privateKey = regexp.MustCompile(`-----BEGIN [A-Z0-9 ]*PRIVATE KEY(?: BLOCK)?-----(?s:.*?)(?:-----END [A-Z0-9 ]*-----|\z)`)
	webToken   = regexp.MustCompile(`\beyJ[\w-]+(?:\.[\w-]*){1,4}`)
	cloudKey   = regexp.MustCompile(`\b(?:A[KS]IA[0-9A-Z]{16}|AIza[\w-]{35}|gh[oprsu]_\w{30,}|github_pat_\w{20,}|glpat-[\w-]{20,}|` +
		`xox[a-z]-[\w-]{10,}|[rs]k[-_](?:live|test|proj|ant)[-_][\w-]{16,}|hvs\.[\w-]{20,}|npm_\w{30,})`)
	header = regexp.MustCompile(`(?i)\b(bearer|basic|negotiate|ntlm)( +)([\w.~+/=-]{8,})`)
	login  = regexp.MustCompile(`(?i)(authorization\\*["']?\s*[=:]\s*\\*["']?)(?:[\w-]+ +)?[^\s"'&,;}\\]+`)
	cookie = regexp.MustCompile(`(?i)(cookie\\*["']?\s*[=:]\s*\\*["']?)[^\s"';\\]+(?:; *[^\s"';\\]+)*`)
	option = regexp.MustCompile(`(?i)(\s--?` + secretName + `\s+)[^\s"'-][^\s"']*`)
	// setting matches a secret's name and value, as in password="a b". The quotes may be escaped, as in JSON inside a string.
	setting = regexp.MustCompile(`(?i)(` + secretName + `\\*["']?\s*[=:]\s*)(?:(\\+")[^"\\]+|(")(?:[^"\\]|\\.)+|(')[^']+|[^\s"'&,;}\\]+)`)
	secret  = regexp.MustCompile(`(?i)` + secretWords)
	word    = regexp.MustCompile(`^[a-z]+$`)
)

// Text returns a text, such as an error message, with its passwords, keys and tokens hidden.
func Text(s string) string {
	for _, whole := range []*regexp.Regexp{privateKey, webToken, cloudKey} {
		s = whole.ReplaceAllString(s, hidden)
	}
	s = userInfo.ReplaceAllString(s, "${1}"+hidden+"@")
	s = ourLink.ReplaceAllString(s, "${1}${2}"+hidden)
	s = dataSource.ReplaceAllString(s, hidden+"${1}")
	for _, after := range []*regexp.Regexp{login, cookie, option} {
		s = after.ReplaceAllString(s, "${1}"+hidden)
	}
	s = header.ReplaceAllStringFunc(s, func(found string) string {
		if m := header.FindStringSubmatch(found); !word.MatchString(m[3]) { // leave prose such as "basic validation" alone
			return m[1] + m[2] + hidden
		}
		return found
	})
	return setting.ReplaceAllString(s, "${1}${2}${3}${4}"+hidden)
}

// isSecret reports whether a field name suggests a secret value. References such as "secretName" and "secretRef" do not count.
func isSecret(name string) bool {
	name = strings.ToLower(name)
	return secret.MatchString(name) && !strings.HasSuffix(name, "name") && !strings.HasSuffix(name, "ref")
}

// withoutSecrets returns a field's value with possible secrets masked. Trigger filters are masked in the same way as event
// attributes, so a captured filter still matches the captured event.
func withoutSecrets(name string, value any) any {
	switch v := value.(type) {
	case map[string]any:
		out := make(map[string]any, len(v))
		for key, field := range v {
			if secret.MatchString(name) && key != "name" && key != "namespace" && key != "key" {
				// This object's name suggests a secret. Keep only the fields that refer to a Secret, and drop any that could hold its
				// value.
				continue
			}
			out[key] = withoutSecrets(key, field)
		}
		return out
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = withoutSecrets(name, v[i])
		}
		return out
	case string:
		switch {
		case isSecret(name):
			return hidden
		case name == "uri" || name == "url" || name == addressAnnotation:
			return Address(v)
		}
		return Text(v)
	}
	return value
}
