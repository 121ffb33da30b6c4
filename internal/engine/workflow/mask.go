package workflow

import (
	"bytes"
	"encoding/json"
	"errors"
	"html"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"
)

// Mask hides secrets in a server's answer, which may repeat the request. The zero value hides nothing.
type Mask struct {
	texts []string // the longest first, so that none is left in part
}

const (
	hidden = "***"
	// shortestHidden spares texts such as "1" or "eu", which any answer has by chance.
	shortestHidden = 4
)

// add hides a secret, also as it is escaped for JSON, a URL or HTML.
func (m *Mask) add(secret string) {
	if len(secret) < shortestHidden || slices.Contains(m.texts, secret) {
		return
	}
	inQuery := url.QueryEscape(secret)
	for _, text := range []string{
		secret, inJSON(secret), strings.ReplaceAll(inJSON(secret), "/", `\/`), html.EscapeString(secret),
		inQuery, strings.ReplaceAll(inQuery, "+", "%20"), url.PathEscape(secret),
	} {
		if !slices.Contains(m.texts, text) {
			m.texts = append(m.texts, text)
		}
	}
	slices.SortStableFunc(m.texts, func(a, b string) int { return len(b) - len(a) })
	for _, scheme := range []string{"Basic ", "Bearer "} {
		if rest, has := strings.CutPrefix(secret, scheme); has {
			m.add(rest)
		}
	}
}

// inJSON returns a text as it stands between the quotes of a string.
func inJSON(text string) string {
	quoted := encode(text)
	return string(quoted[1 : len(quoted)-1])
}

// IsEmpty reports whether there is nothing to hide.
func (m *Mask) IsEmpty() bool { return len(m.texts) == 0 }

// Text returns a text without the secrets.
func (m *Mask) Text(text string) string {
	for _, secret := range m.texts {
		text = strings.ReplaceAll(text, secret, hidden)
	}
	return text
}

// Answer takes the secrets out of an answer, in any charset. An answer without secrets stays as it is.
func (m *Mask) Answer(answer *Message) {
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
	plain := slices.ContainsFunc(m.texts, func(secret string) bool { return bytes.Contains(body, []byte(secret)) })
	if m.IsEmpty() || !plain && !bytes.Contains(body, []byte(`\`)) { // JSON may escape any letter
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
		return hidden, slices.Contains(m.texts, string(token))
	}
	text := string(token[1 : len(token)-1])
	if strings.Contains(text, `\`) {
		_ = json.Unmarshal(token, &text) // all of the body is valid
	}
	without = m.Text(text)
	return without, without != text
}

// inError returns an *Error without the secrets.
func (m *Mask) inError(err error) error {
	if fault := (*Error)(nil); errors.As(err, &fault) {
		own := *fault
		own.Detail = m.Text(own.Detail)
		return &own
	}
	return err
}
