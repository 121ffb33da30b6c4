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
)

// Mask hides secrets in a server's answer, which may repeat the request. The zero value hides nothing.
type Mask struct {
	forms []secretForm // the longest first, so that none is left in part
}

// secretForm is one way to write a secret.
type secretForm struct {
	text string
	// unescaped is what to look for in an unescaped answer. Only the secret itself has any.
	unescaped []string
}

func (m *Mask) has(text string) bool {
	return slices.ContainsFunc(m.forms, func(f secretForm) bool { return f.text == text })
}

const (
	hidden = "***"
	// shortestHidden spares texts such as "1" or "eu", which any answer has by chance.
	shortestHidden = 4
)

// add hides a secret, also as it is escaped for JSON, a URL or HTML.
func (m *Mask) add(secret string) {
	if len(secret) < shortestHidden || m.has(secret) {
		return
	}
	own, recoded := secretForm{secret, []string{strings.ReplaceAll(secret, "+", " ")}}, inOtherCharsets(secret)
	if text := withoutEscapes(secret); text != own.unescaped[0] && len(text) >= shortestHidden { // a server may leave its % as it is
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

// inOtherCharsets returns how a secret that is not ASCII looks once a server has read or written it as Latin-1, or as its
// Windows variant. Python's and Java's servers do that with headers.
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

// inJSON returns a text as it stands between the quotes of a string.
func inJSON(text string) string {
	quoted := encode(text)
	return string(quoted[1 : len(quoted)-1])
}

// IsEmpty reports whether there is nothing to hide.
func (m *Mask) IsEmpty() bool { return len(m.forms) == 0 }

// Text returns a text without the secrets.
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

// hideEscaped hides the parts of a text where its unescaped form has a secret. Each library escapes other bytes for a URL or for HTML.
func hideEscaped(text, unescaped, secret string) string {
	read := 0 // bytes of unescaped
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

// withoutEscapes undoes the escapes of a URL and of HTML, and leaves any other % or & as it is. Every plus becomes a space, which it may stand for.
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

// firstLetter returns the first byte of a text or, if it begins with an escape, the escaped byte or letter. size is that of its spelling.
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

// HeaderName is Text for the name of a header, which has been put in lower case.
func (m *Mask) HeaderName(name string) string {
	for _, form := range m.forms {
		name = strings.ReplaceAll(name, strings.ToLower(form.text), hidden)
	}
	return m.Text(name)
}

// ContentType returns a content type without the secrets. The usual media types stay, even if a password is "json": they decide
// how the answer is read.
func (m *Mask) ContentType(text string) string {
	for _, usual := range []string{"application/json", "text/plain"} {
		if rest, is := strings.CutPrefix(text, usual); is {
			return usual + m.Text(rest)
		}
	}
	return m.Text(text)
}

// Answer takes the secrets out of an answer, in any charset. An answer without secrets stays as it is.
func (m *Mask) Answer(answer *Message) {
	answer.ContentType = m.ContentType(answer.ContentType)
	if bytes.Equal(answer.UTF8(), answer.Data) {
		answer.Data = m.Body(answer.Data)
		return
	}
	answer.Data = []byte(m.Text(string(answer.Data))) // the server may repeat the bytes that it got
	text := answer.UTF8()
	if without := m.Body(text); !bytes.Equal(without, text) {
		answer.ContentType, answer.Data = mediaTypeOf(answer.ContentType)+"; charset=utf-8", without
	}
}

// Body returns the body of an answer without the secrets. JSON stays valid, and a body without secrets stays as it is.
func (m *Mask) Body(body []byte) []byte {
	if m.IsEmpty() || !bytes.Contains(body, []byte(`\`)) && m.Text(string(body)) == string(body) { // JSON may escape any letter
		return body
	}
	if !utf8.Valid(body) { // decoding would replace its letters, so that is left for a secret that nothing else finds
		body = []byte(m.Text(string(body)))
	}
	if !json.Valid(bytes.TrimPrefix(body, []byte("\ufeff"))) {
		return []byte(m.Text(string(body)))
	}
	// It goes token by token, as the data may take a hundred times the memory of its text.
	var masked []byte
	copied := 0
	for i := 0; i < len(body); i++ {
		if c := body[i]; c != '"' && c != '-' && (c < '0' || c > '9') {
			continue
		}
		end := i + tokenLength(body[i:])
		if without, found := m.inToken(body[i:end]); found {
			masked, copied = append(append(masked, body[copied:i]...), encode(without)...), end
		}
		i = end - 1
	}
	if masked == nil {
		return body
	}
	return append(masked, body[copied:]...)
}

// inToken returns the text that a string or number of JSON becomes without the secrets, and whether it has any.
func (m *Mask) inToken(token []byte) (without string, found bool) {
	if token[0] != '"' {
		return hidden, m.has(string(token))
	}
	text := string(token[1 : len(token)-1])
	if strings.Contains(text, `\`) {
		_ = json.Unmarshal(token, &text) // all of the body is valid
	}
	without = m.Text(text)
	return without, without != text
}

// InError returns an *Error without the secrets.
func (m *Mask) InError(err error) error {
	if fault := (*Error)(nil); errors.As(err, &fault) {
		own := *fault
		own.Detail = m.Text(own.Detail)
		return &own
	}
	return err
}
