package workflow

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"html"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Mask redacts secrets from a server's response, which may echo the request. The zero value redacts nothing.
type Mask struct {
	forms []secretForm // sorted longest first, so that no secret is only partly masked
}

// secretForm is one way to write a secret.
type secretForm struct {
	text string
	// unescaped lists the strings to search for after decoding a response's URL and HTML escapes. It is set only in the secretForm that
	// holds the original secret.
	unescaped []string
}

func (m *Mask) has(text string) bool {
	return slices.ContainsFunc(m.forms, func(f secretForm) bool { return f.text == text })
}

const (
	hidden = "***"
	// shortestHidden is the minimum length of a masked secret. Strings such as "1" or "eu" occur in any response by chance.
	shortestHidden = 4
)

// add registers a secret to be masked, along with its JSON-, URL- and HTML-escaped forms.
func (m *Mask) add(secret string) {
	if len(secret) < shortestHidden || m.has(secret) {
		return
	}
	own, recoded := secretForm{secret, []string{strings.ReplaceAll(secret, "+", " ")}}, inOtherCharsets(secret)
	// The secret may itself contain something that looks like an escape, such as %41. Unescaping the response turns that into A, so search
	// for that form too.
	if text := withoutEscapes(secret); text != own.unescaped[0] && len(text) >= shortestHidden {
		own.unescaped = append(own.unescaped, text)
	}
	for _, text := range recoded {
		own.unescaped = append(own.unescaped, strings.ReplaceAll(text, "+", " "))
	}
	m.forms = append(m.forms, own)
	inQuery := url.QueryEscape(secret)
	for _, text := range append(recoded,
		inJSON(secret), strings.ReplaceAll(inJSON(secret), "/", `\/`), html.EscapeString(secret),
		inQuery, strings.ReplaceAll(inQuery, "+", "%20"), url.PathEscape(secret),
	) {
		if !m.has(text) {
			m.forms = append(m.forms, secretForm{text: text})
		}
	}
	slices.SortStableFunc(m.forms, func(a, b secretForm) int { return len(b.text) - len(a.text) })
	for _, scheme := range []string{"Basic ", "Bearer "} {
		if rest, has := strings.CutPrefix(secret, scheme); has {
			m.add(rest)
		}
	}
}

// inOtherCharsets returns the forms that a non-ASCII secret takes after being decoded or encoded as Latin-1 or Windows-1252.
// Python and Java servers do that to headers.
func inOtherCharsets(secret string) (texts []string) {
	if !strings.ContainsFunc(secret, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return nil
	}
	for _, charset := range []*charmap.Charmap{charmap.ISO8859_1, charmap.Windows1252} {
		for _, recode := range []func(string) (string, error){charset.NewDecoder().String, charset.NewEncoder().String} {
			if text, err := recode(secret); err == nil && text != secret && len(text) >= shortestHidden && !slices.Contains(texts, text) {
				texts = append(texts, text)
			}
		}
	}
	return texts
}

// inJSON returns text escaped as a JSON string, without the quotes.
func inJSON(text string) string {
	quoted := values.Encode(text)
	return string(quoted[1 : len(quoted)-1])
}

// IsEmpty reports whether there is nothing to hide.
func (m *Mask) IsEmpty() bool { return len(m.forms) == 0 }

// Text returns text with the secrets masked.
func (m *Mask) Text(text string) string {
	unescaped := withoutEscapes(text)
	for _, form := range m.forms {
		if strings.Contains(text, form.text) {
			text = strings.ReplaceAll(text, form.text, hidden)
			unescaped = withoutEscapes(text)
		}
		for _, secret := range form.unescaped {
			if unescaped != text && strings.Contains(unescaped, secret) {
				text = hideEscaped(text, unescaped, secret)
				unescaped = withoutEscapes(text)
			}
		}
	}
	return text
}

// hideEscaped masks a secret that appears URL- or HTML-escaped in text. Libraries differ in which bytes they escape, so it searches the
// unescaped copy of text, and masks the corresponding ranges of the original.
func hideEscaped(text, unescaped, secret string) string {
	read := 0 // current offset in unescaped
	skipTo := func(end int) {
		for read < end {
			letter, size := firstLetter(text)
			read, text = read+len(letter), text[size:]
		}
	}
	var masked strings.Builder
	for {
		i := strings.Index(unescaped[read:], secret)
		if i < 0 {
			return masked.String() + text
		}
		from, start := text, read+i
		skipTo(start)
		masked.WriteString(from[:len(from)-len(text)])
		masked.WriteString(hidden)
		skipTo(start + len(secret))
	}
}

// withoutEscapes decodes URL and HTML escapes, and leaves any other % or & alone. Every plus becomes a space, as in a query.
func withoutEscapes(text string) string {
	if !strings.Contains(text, "%") && !strings.Contains(text, "+") && !strings.Contains(text, "&") {
		return text
	}
	var unescaped strings.Builder
	unescaped.Grow(len(text))
	for text != "" {
		letter, size := firstLetter(text)
		if letter == "+" {
			letter = " "
		}
		unescaped.WriteString(letter)
		text = text[size:]
	}
	return unescaped.String()
}

// firstLetter returns the first byte of text, or the decoded value if text starts with an escape. size is the bytes consumed.
func firstLetter(text string) (letter string, size int) {
	if text[0] == '%' && len(text) >= 3 {
		var decoded [1]byte
		if _, err := hex.Decode(decoded[:], []byte(text[1:3])); err == nil {
			return string(decoded[:]), 3
		}
	}
	if text[0] == '&' {
		if end := strings.IndexByte(text[:min(len(text), len("&#x0001F511;"))], ';'); end > 0 {
			if decoded := html.UnescapeString(text[:end+1]); utf8.RuneCountInString(decoded) == 1 {
				return decoded, end + 1
			}
		}
	}
	return text[:1], 1
}

// HeaderName masks the secrets in a header name that has been converted to lower case.
func (m *Mask) HeaderName(name string) string {
	for _, form := range m.forms {
		name = strings.ReplaceAll(name, strings.ToLower(form.text), hidden)
	}
	return m.Text(name)
}

// ContentType masks the secrets in a content type. It leaves application/json and text/plain intact, even if a password is
// "json", because they determine how the response is decoded.
func (m *Mask) ContentType(text string) string {
	for _, usual := range []string{"application/json", "text/plain"} {
		if rest, is := strings.CutPrefix(text, usual); is {
			return usual + m.Text(rest)
		}
	}
	return m.Text(text)
}

// Answer masks the secrets in a response of any charset. A response without secrets is left unchanged.
func (m *Mask) Answer(answer *Message) {
	answer.ContentType = m.ContentType(answer.ContentType)
	if bytes.Equal(answer.UTF8(), answer.Data) {
		answer.Data = m.Body(answer.Data)
		return
	}
	answer.Data = []byte(m.Text(string(answer.Data))) // mask before converting too: the secret may be echoed as raw bytes
	text := answer.UTF8()
	if without := m.Body(text); !bytes.Equal(without, text) {
		answer.ContentType, answer.Data = requests.MediaTypeOf(answer.ContentType)+"; charset=utf-8", without
	}
}

// Body masks the secrets in a response body. JSON stays valid, and a body without secrets is returned unchanged.
func (m *Mask) Body(body []byte) []byte {
	// Return early if no secret is found. A body with a backslash needs the full scan, because JSON escapes could hide one.
	if m.IsEmpty() || !bytes.Contains(body, []byte(`\`)) && m.Text(string(body)) == string(body) {
		return body
	}
	if !utf8.Valid(body) { // mask the raw bytes first, because decoding JSON would replace invalid UTF-8
		body = []byte(m.Text(string(body)))
	}
	if !json.Valid(bytes.TrimPrefix(body, []byte("\ufeff"))) {
		return []byte(m.Text(string(body)))
	}
	// Scan token by token, because fully decoded JSON can take a hundred times the memory of its text.
	var masked []byte
	copied := 0
	for i := 0; i < len(body); i++ {
		if c := body[i]; c != '"' && c != '-' && (c < '0' || c > '9') {
			continue
		}
		end := i + values.TokenLength(body[i:])
		if without, found := m.inToken(body[i:end]); found {
			masked, copied = append(append(masked, body[copied:i]...), values.Encode(without)...), end
		}
		i = end - 1
	}
	if masked == nil {
		return body
	}
	return append(masked, body[copied:]...)
}

// inToken returns the masked value of a JSON string or number token, and whether the token contained a secret.
func (m *Mask) inToken(token []byte) (without string, found bool) {
	if token[0] != '"' {
		return hidden, m.has(string(token))
	}
	text := string(token[1 : len(token)-1])
	if strings.Contains(text, `\`) {
		_ = json.Unmarshal(token, &text) // the caller has validated the JSON
	}
	without = m.Text(text)
	return without, without != text
}

// InError returns a copy of an *Error with the secrets masked. Other errors are returned unchanged.
func (m *Mask) InError(err error) error {
	if fault := (*Error)(nil); errors.As(err, &fault) {
		own := *fault
		own.Detail = m.Text(own.Detail)
		return &own
	}
	return err
}
