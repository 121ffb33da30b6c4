package requests

import (
	"errors"
	"net/url"
	"regexp"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// URIVariable matches a {name} in a URI.
var URIVariable = regexp.MustCompile(`\{[^{}]*\}`)

// Expand replaces each {name} in uri. Values are escaped, so they cannot break out of their path segment or query parameter.
func Expand(uri string, fields map[string]any) (string, error) {
	return ReplaceVariables(uri, func(name string, inQuery bool) (string, error) {
		data, given := fields[name]
		text, _ := values.ScalarText(data)
		switch {
		case !given || IsComposite(data):
			return "", faults.ExpressionError("{%s} in the endpoint needs a field of that name with a text or a number", name)
		case !inQuery && !IsSegment(text):
			return "", faults.ExpressionError("{%s} in the endpoint is empty, . or .., which only a query may have", name)
		}
		return EscapeValue(text), nil
	})
}

// IsSegment reports whether text is safe as a path segment. "", "." and ".." would address a different resource.
func IsSegment(text string) bool { return text != "" && text != "." && text != ".." }

// EscapeValue escapes a text for any part of a URL.
func EscapeValue(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// ReplaceVariables replaces each {name} in a URI by the callback's result for that name.
func ReplaceVariables(uri string, value func(name string, inQuery bool) (string, error)) (string, error) {
	if !strings.Contains(uri, "{") {
		return uri, nil
	}
	var replaced strings.Builder
	for inQuery := false; replaced.Len()+len(uri) <= MaxRequestHead; {
		at := URIVariable.FindStringIndex(uri)
		if at == nil {
			return replaced.String() + uri, nil
		}
		inQuery = inQuery || strings.Contains(uri[:at[0]], "?")
		text, err := value(uri[at[0]+1:at[1]-1], inQuery)
		if err != nil {
			return "", err
		}
		replaced.WriteString(uri[:at[0]])
		replaced.WriteString(text)
		uri = uri[at[1]:]
	}
	return "", faults.LimitError("the URL is longer than %d KiB", MaxRequestHead>>10)
}

func ParseURL(text string) (*url.URL, *faults.Error) {
	u, err := url.Parse(text)
	switch {
	case err != nil:
		return nil, faults.ExpressionError("bad URL: %v", errors.Unwrap(err)) // unwrap to omit the URL, which may contain a password
	case u.User != nil:
		return nil, faults.ExpressionError("a URL must have no password; use authentication.basic")
	case u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return nil, faults.ExpressionError("want a URL that begins with http:// or https://, got %.60q", text)
	}
	return u, nil
}
