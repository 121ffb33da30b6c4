package workflow

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/address"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
)

// A URL that contains a secret, such as a webhook's, is computed only when its request is sent. The request holds and displays a
// placeholder instead: https://hooks.example/***. If the host is computed too, the placeholder is https://***/***.

var (
	leadingOrigin = regexp.MustCompile(`(?i)^"(https?://[\w.:\[\]-]+)[/?]`)
	// keyMention is like secretMention, but also captures the key that follows the secret's name.
	keyMention = regexp.MustCompile(secretMention.String() + `\]?(?:\.([a-zA-Z_]\w*)|\.?\[?"([^"\\]+)")`)
	// credentialInQuery matches query parameters named like credentials. We cannot mask all parameters, because masking a value
	// such as "true" would corrupt responses.
	credentialInQuery = regexp.MustCompile(`(?i)(?:key|tok|token|secret|sig|signature|pass|password|pwd|auth|code)=([^&#]+)`)
)

func placeholderOf(uri *expression) string {
	if found := leadingOrigin.FindStringSubmatch(uri.Text); found != nil {
		return found[1] + "/" + hidden
	}
	return "https://" + hidden + "/" + hidden
}

// ShownURL returns a URL for logs, errors and history: without its query, and without the segments of its path that may be tokens.
func ShownURL(u *url.URL) string { return u.Scheme + "://" + u.Host + shownPath(u) }

func shownPath(u *url.URL) string {
	if u.Path == "/"+hidden { // the placeholder for a secret URL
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

// MaskOfPath returns a Mask that hides the tokens in u's path and query, because error pages often echo the URL. It covers only tokens that
// are written literally in the definition.
func MaskOfPath(u *url.URL, definition string) *Mask {
	m := new(Mask)
	for _, token := range address.TokensOf(u.String()) {
		if strings.ContainsFunc("/?&=", func(c rune) bool { return strings.Contains(definition, string(c)+token) }) {
			m.add(token)
		}
	}
	return m
}

// HostIsSecret reports whether the host may come from a secret. If so, the caller must check the host after Access.Apply.
func (r *Request) HostIsSecret() bool {
	return r.Credentials != nil && r.Credentials.template.uri != nil && r.URL.Host == hidden
}

// resolveURL computes the URL, and adds its secret parts to the mask.
func (r *resolution) resolveURL(uri *expression) error {
	// Check that each secret key in the expression exists. jq would read a missing key as null and silently build a wrong URL.
	for _, found := range keyMention.FindAllStringSubmatch(uri.Text, -1) {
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
	if len(text) > requests.MaxRequestHead {
		return LimitError("the URL is longer than %d KiB", requests.MaxRequestHead>>10)
	}
	if r.url, _ = requests.ParseURL(text); r.url == nil { // discard the error, because it quotes the URL
		return faults.ExpressionError("%.100s: want a URL with http:// or https://, and without a password; the result has a secret in it, and is not shown", uri.Text)
	}
	found, unescaped := false, withoutEscapes(text)
	for _, name := range uri.secrets {
		for _, secret := range r.secrets[name] {
			isSent := strings.Contains(text, secret) || strings.Contains(unescaped, strings.ReplaceAll(secret, "+", " "))
			// Mask the secret values that went into the URL. Skip matches that may be a coincidence: very short values, and text that is
			// written in the expression itself.
			if isSent && len(secret) >= shortestHidden && !strings.Contains(uri.Text, secret) {
				r.Mask.addPartOfURL(secret)
				found = true
			}
		}
	}
	if r.Mask.add(text); !found { // the URL has its secret only in encoded or truncated form, so mask all its parts
		r.Mask.addPartOfURL(text)
	}
	return nil
}

// addPartOfURL registers a secret URL, or part of one, for masking. A server may echo only a piece of it, so the path, the query and
// anything that looks like a token are masked separately too.
func (m *Mask) addPartOfURL(secret string) {
	const shortestPath, shortestToken, maxTokens = 8, 16, 16
	m.add(secret)
	if u, err := url.Parse(secret); err == nil && u.Host != "" {
		secret = u.RequestURI()
	}
	for _, piece := range strings.SplitN(strings.TrimPrefix(secret, "/"), "?", 2) {
		if len(piece) >= shortestPath {
			m.add(piece)
		}
	}
	for _, found := range credentialInQuery.FindAllStringSubmatch(secret, maxTokens) {
		m.add(found[1])
		if value, err := url.QueryUnescape(found[1]); err == nil {
			m.add(value)
		}
	}
	tokens := 0
	for piece := range strings.FieldsFuncSeq(secret, func(c rune) bool { return strings.ContainsRune("/?&=", c) }) {
		if len(piece) >= shortestToken && tokens < maxTokens {
			m.add(piece)
			tokens++
		}
	}
}

// urlFor returns the URL to send a request to, before the secret query parameters are added.
func (a *Access) urlFor(open *Request) (url.URL, error) {
	if a.url == nil {
		return *open.URL, nil
	}
	if !open.HostIsSecret() && !sameOrigin(a.url, open.URL) {
		return url.URL{}, ConfigurationError("the endpoint begins with the host %s, and its result has another one", open.URL.Host)
	}
	u := *a.url
	requests.AddQuery(&u, open.URL.RawQuery)
	return u, nil
}
