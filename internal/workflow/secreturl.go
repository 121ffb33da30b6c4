package workflow

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/address"
)

// A URL that reads a secret, such as a webhook's, is computed when its request is sent. Until then, and wherever it is shown, the
// request has a placeholder: https://hooks.example/***, or https://***/*** if the expression does not begin with its host.

var (
	leadingOrigin = regexp.MustCompile(`(?i)^"(https?://[\w.:\[\]-]+)[/?]`)
	// keyMention is secretMention with the key after it.
	keyMention = regexp.MustCompile(secretMention.String() + `\]?(?:\.([a-zA-Z_]\w*)|\.?\[?"([^"\\]+)")`)
	// credentialInQuery finds values by their names. To hide all would spoil answers that have a "true" or the date of a version.
	credentialInQuery = regexp.MustCompile(`(?i)(?:key|tok|token|secret|sig|signature|pass|password|pwd|auth|code)=([^&#]+)`)
)

func placeholderOf(uri *expression) string {
	if found := leadingOrigin.FindStringSubmatch(uri.text); found != nil {
		return found[1] + "/" + hidden
	}
	return "https://" + hidden + "/" + hidden
}

// ShownURL returns a URL for logs, errors and history: without its query, and without the segments of its path that may be tokens.
func ShownURL(u *url.URL) string { return u.Scheme + "://" + u.Host + shownPath(u) }

func shownPath(u *url.URL) string {
	if u.Path == "/"+hidden { // a placeholder
		return u.Path
	}
	segments := strings.Split(u.EscapedPath(), "/")
	for i, segment := range segments {
		if path := "/" + segment; address.Display(path) != path && !address.IsAPIName(segment) {
			segments[i] = address.Hidden
		}
	}
	return strings.Join(segments, "/")
}

// MaskOfPath hides the tokens that a definition has written into the path or query of a URL. Error pages tend to repeat them.
func MaskOfPath(u *url.URL, definition string) *Mask {
	m := new(Mask)
	for _, token := range address.TokensOf(u.String()) {
		if strings.Contains(definition, "/"+token) || strings.Contains(definition, "="+token) {
			m.add(token)
		}
	}
	return m
}

// HostIsSecret reports whether the host is known only after Access.Apply, and has to be checked then.
func (r *Request) HostIsSecret() bool {
	return r.Credentials != nil && r.Credentials.template.uri != nil && r.URL.Host == hidden
}

// resolveURL computes the URL, and adds its secret parts to the mask.
func (r *resolution) resolveURL(uri *expression) error {
	for _, found := range keyMention.FindAllStringSubmatch(uri.text, -1) { // jq joins a text with null, and says nothing
		secret, key := cmp.Or(found[1], found[2]), cmp.Or(found[3], found[4])
		if _, given := r.secrets[secret][key]; secret != "" && !given {
			return r.lacks(secret, "the endpoint needs the key "+key)
		}
	}
	data, err := r.at.fill(uri, r.input)
	if err != nil {
		return err
	}
	text, _ := data.(string)
	if len(text) > maxRequestHead {
		return LimitError("the URL is longer than %d KiB", maxRequestHead>>10)
	}
	if r.url, _ = parseURL(text); r.url == nil { // its error quotes the URL
		return expressionError("%.100s: want a URL with http:// or https://, and without a password; the result has a secret in it, and is not shown", uri.text)
	}
	found, unescaped := false, withoutEscapes(text)
	for _, name := range uri.secrets {
		for _, secret := range r.secrets[name] {
			isSent := strings.Contains(text, secret) || strings.Contains(unescaped, strings.ReplaceAll(secret, "+", " "))
			if isSent && len(secret) >= shortestHidden && !strings.Contains(uri.text, secret) { // else it is there by chance
				r.Mask.addPartOfURL(secret)
				found = true
			}
		}
	}
	if r.Mask.add(text); !found { // the secret was encoded or cut, so any part may have it
		r.Mask.addPartOfURL(text)
	}
	return nil
}

// addPartOfURL hides a secret, and the pieces that a server may repeat alone: its path, its query, each value that is named
// like a credential, and each segment or value that is too long to be an ordinary word.
func (m *Mask) addPartOfURL(secret string) {
	const shortestPath, shortestToken, mostTokens = 8, 16, 16
	m.add(secret)
	if u, err := url.Parse(secret); err == nil && u.Host != "" {
		secret = u.RequestURI()
	}
	for _, piece := range strings.SplitN(strings.TrimPrefix(secret, "/"), "?", 2) {
		if len(piece) >= shortestPath {
			m.add(piece)
		}
	}
	for _, found := range credentialInQuery.FindAllStringSubmatch(secret, mostTokens) {
		m.add(found[1])
		if value, err := url.QueryUnescape(found[1]); err == nil {
			m.add(value)
		}
	}
	tokens := 0
	for piece := range strings.FieldsFuncSeq(secret, func(c rune) bool { return strings.ContainsRune("/?&=", c) }) {
		if len(piece) >= shortestToken && tokens < mostTokens {
			m.add(piece)
			tokens++
		}
	}
}

// urlFor returns the URL to which a request is sent, without the query of its credentials.
func (a *Access) urlFor(open *Request) (url.URL, error) {
	if a.url == nil {
		return *open.URL, nil
	}
	if !open.HostIsSecret() && !sameOrigin(a.url, open.URL) {
		return url.URL{}, ConfigurationError("the endpoint begins with the host %s, and its result has another one", open.URL.Host)
	}
	u := *a.url
	addQuery(&u, open.URL.RawQuery)
	return u, nil
}
