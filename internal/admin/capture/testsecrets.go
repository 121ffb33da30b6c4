package capture

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/channel/address"
	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

const (
	// shortestSecret is the minimum length of a value to mask. Shorter ones are mostly words like "ok", which workflows branch on
	// and which occur inside other strings.
	shortestSecret = 8
	// shortestCode replaces shortestSecret for values that contain a digit. Still shorter values are mostly counts, such as max_tokens.
	shortestCode = 6
)

var (
	// passwordName matches the names whose values are secret however short they are.
	passwordName = regexp.MustCompile(`(?i)(?:passw(?:or)?d|passphrase|passcode|pwd|secret|(?:^|[-_])(?:pass|pin|otp|cvv|cvc))s?\d?$`)
	// describingName matches fields that only describe a secret, such as expires_at. They stay unmasked, because workflows use them.
	describingName = regexp.MustCompile(`(?i:(?:^|[-_])(?:type|kind|version|state|status|expires|expiry|expiration|ttl|count|lat|lon|lng)|[-_](?:at|in))$|` +
		`[a-z](?:Type|Version|Status|Expiry|Count|At|In)$`)
	// numberName matches fields such as "quantity" or "price". A number in them stays unmasked even if it equals a secret PIN,
	// because that is a coincidence and not a copy.
	numberName = regexp.MustCompile(`(?i)(?:quantity|qty|count|total|amount|price|cost|cents|balance|stock|size|weight|length|width|height|` +
		`year|page|limit|offset|index|(?:^|[-_])(?:id|age|sum|n)|(?-i:[a-z]I[dD]))$`)
	formBody  = regexp.MustCompile(`^[\w.%-]+=[\w.%+~*-]*(?:&[\w.%-]+=[\w.%+~*-]*)*$`)
	jsonValue = regexp.MustCompile(`"(?:[^"\\]|\\.)*"\s*:?|-?\d[\d.eE+-]*|,`)
	// dataFields are the test fields that hold run data. Only these are searched for secrets, so a task name such as getToken is
	// not mistaken for the name of a secret.
	dataFields = []string{"input", "output", "body", "base64", "data", "attributes", "headers", "env", "detail", "failed"}
)

// testSecrets masks the values in a test file that look like secrets, wherever they occur in the file.
type testSecrets struct {
	standIns map[string]string // placeholder for each secret string or number
	fields   map[string]bool   // names of fields that are secret or nested in a secret
	within   *strings.Replacer // replaces secrets that are long enough to recognise inside other strings
}

func newTestSecrets(test *yaml.Node) *testSecrets {
	s := &testSecrets{standIns: map[string]string{}, fields: map[string]bool{}}
	eachPart(test, "", func(n *yaml.Node, isData bool) {
		if isData {
			s.find(n, "")
		}
	})
	var pairs []string
	for _, secret := range slices.SortedFunc(maps.Keys(s.standIns), func(a, b string) int { return len(b) - len(a) }) {
		if isDistinct(secret) {
			pairs = append(pairs, secret, s.standIns[secret])
		}
	}
	s.within = strings.NewReplacer(pairs...)
	return s
}

// eachPart walks a test's YAML. For a field that holds run data (dataFields), it calls visit once with the whole subtree. Elsewhere it
// calls visit for each scalar value.
func eachPart(n *yaml.Node, field string, visit func(n *yaml.Node, isData bool)) {
	if isData := slices.Contains(dataFields, field); isData || n.Kind == yaml.ScalarNode {
		visit(n, isData)
		return
	}
	for i, child := range n.Content {
		switch {
		case isKey(n, i):
		case n.Kind == yaml.MappingNode && field != "calls":
			eachPart(child, n.Content[i-1].Value, visit)
		default:
			eachPart(child, "", visit)
		}
	}
}

func isKey(parent *yaml.Node, i int) bool { return parent.Kind == yaml.MappingNode && i%2 == 0 }
func isString(n *yaml.Node) bool          { return n.Tag == "!!str" }
func isNumber(text string) bool {
	return json.Valid([]byte(text)) && strings.ContainsAny(text[:1], "-0123456789")
}

func isDocument(text string) bool { return strings.ContainsAny(text, "{[") && json.Valid([]byte(text)) }

func isDistinct(value string) bool {
	return len(value) >= shortestSecret || len(value) >= shortestCode && strings.ContainsAny(value, "0123456789")
}

// plainValue matches a number, a time, or a few words.
var plainValue = regexp.MustCompile(`^(?:[\d.:TZ +-]+|[A-Za-z][a-z]{0,15}(?:[-_ ][a-z]{1,16}){0,2}|[A-Z_]{1,16})$`)

func isDescription(n *yaml.Node) bool { return plainValue.MatchString(n.Value) }

// documentInBase64 returns the decoded text if it is base64 for JSON or a URL-encoded form, and otherwise "". Test files store
// raw outputs and non-UTF-8 responses as base64, so secrets can hide there.
func documentInBase64(text string) string {
	if data, err := base64.StdEncoding.DecodeString(text); err == nil && (isDocument(string(data)) || formBody.Match(data)) {
		return string(data)
	}
	return ""
}

// find collects the secrets in n. The parameter "under" is the name of an enclosing field that suggests a secret, such as "password".
func (s *testSecrets) find(n *yaml.Node, under string) {
	// In {name: password, value: ...}, only the "name" field shows that the value is a secret. Find that field first.
	label := ""
	for i, key := range n.Content {
		if isKey(n, i) && (strings.EqualFold(key.Value, "name") || strings.EqualFold(key.Value, "key")) {
			label = n.Content[i+1].Value
		}
	}
	for i, child := range n.Content {
		if n.Kind == yaml.SequenceNode {
			s.find(child, under)
		} else if !isKey(n, i) {
			name := n.Content[i-1].Value
			if strings.EqualFold(name, "value") {
				name = label
			}
			if describingName.MatchString(name) && isDescription(child) {
				continue
			}
			if passwordName.MatchString(under) || !isSecret(name) && !passwordName.MatchString(name) {
				name = under
			}
			if name != "" {
				s.fields[n.Content[i-1].Value] = true
			}
			s.find(child, name)
		}
	}
	switch value := n.Value; {
	case value == "", !isString(n) && !isNumber(value):
	case isDocument(value):
		s.find(treeOf([]byte(value)), under)
	case under == "":
		if document := documentInBase64(value); isDocument(document) {
			s.find(treeOf([]byte(document)), "")
		}
	case !isString(n) && strings.Contains(strings.ToLower(under), "tokens"): // not a secret, but a count such as input_tokens
	case s.addURL(value), strings.Contains(value, "***"):
	case isDistinct(value), passwordName.MatchString(under), isString(n) && strings.Contains(strings.ToLower(under), "passw"):
		s.add(value)
	}
}

// add creates a placeholder with the secret's type and length, so that it still satisfies a schema.
func (s *testSecrets) add(secret string) {
	switch nth := len(s.standIns) + 1; {
	case s.standIns[secret] != "":
	case isNumber(secret):
		s.standIns[secret] = fmt.Sprintf("9%0*d", len(secret)-1, nth)
	default:
		s.standIns[secret] = fmt.Sprint(hidden, strings.Repeat("x", max(0, len(secret)-len(hidden)-1)), nth)
	}
}

// addURL records how to mask value if it is a URL, and reports whether it is one. The host is not masked, because the workflow would not be
// allowed to call a different host.
func (s *testSecrets) addURL(value string) bool {
	if !strings.HasPrefix(value, "http://") && !strings.HasPrefix(value, "https://") {
		return false
	}
	if shown := address.Display(value); shown != value && !strings.ContainsAny(value, "{*") { // leave templates and already masked URLs alone
		s.standIns[value] = shown
	}
	return true
}

func (s *testSecrets) hideIn(test *yaml.Node) {
	eachPart(test, "", func(n *yaml.Node, isData bool) {
		if isData || isString(n) { // outside the run's data, leave numbers such as a status alone, even if they equal a PIN
			s.hide(n)
		}
	})
}

func (s *testSecrets) hide(n *yaml.Node) {
	if isString(n) {
		n.Value = s.text(n.Value)
	} else if isNumber(n.Value) {
		n.Value = cmp.Or(s.standIns[n.Value], n.Value)
	}
	for i, child := range n.Content {
		if isKey(n, i) {
			child.Value = s.key(child.Value)
		} else if n.Kind != yaml.MappingNode || !s.isUnrelated(n.Content[i-1].Value, child.Value) {
			s.hide(child)
		}
	}
}

// isUnrelated reports whether a field is an ordinary short number, such as a quantity. If it equals a secret, that is a coincidence, so it
// is not masked.
func (s *testSecrets) isUnrelated(name, value string) bool {
	return !isDistinct(value) && isNumber(value) && !s.fields[name] && numberName.MatchString(name)
}

// key masks a field name if the name itself is a known secret. It leaves names without a digit alone. Otherwise, if someone's password were
// "password", every field of that name would be renamed.
func (s *testSecrets) key(name string) string {
	if !isDistinct(name) || !strings.ContainsAny(name, "0123456789") {
		return name
	}
	return cmp.Or(s.standIns[name], name)
}

func (s *testSecrets) text(text string) string {
	if standIn := s.standIns[text]; standIn != "" {
		return standIn
	}
	if document := documentInBase64(text); document != "" {
		return base64.StdEncoding.EncodeToString([]byte(s.text(document)))
	}
	if formBody.MatchString(text) {
		return s.form(text)
	}
	if !isDocument(text) {
		return Text(s.within.Replace(text))
	}
	name := ""
	return jsonValue.ReplaceAllStringFunc(text, func(token string) string { // mask each value separately to keep the JSON valid
		var value string
		switch quoted := strings.TrimRight(token, " \t\r\n:"); {
		case token == ",", s.isUnrelated(name, strings.Trim(token, `"`)):
			name = ""
			return token
		case json.Unmarshal([]byte(quoted), &value) != nil:
			return cmp.Or(s.standIns[token], token)
		case strings.HasSuffix(token, ":"):
			name = value
			return strings.Replace(token, value, s.key(value), 1)
		}
		if masked := s.text(value); masked != value {
			return string(testfile.JSON(masked))
		}
		return token
	})
}

// form masks a URL-encoded form field by field, so that each secret gets the same placeholder as elsewhere in the test.
func (s *testSecrets) form(text string) string {
	fields := strings.Split(s.within.Replace(text), "&")
	standIns := slices.Collect(maps.Values(s.standIns))
	for i, field := range fields {
		name, escaped, _ := strings.Cut(field, "=")
		value, _ := url.QueryUnescape(escaped)
		if standIn := s.standIns[value]; standIn != "" && !s.isUnrelated(name, value) {
			fields[i] = name + "=" + url.QueryEscape(standIn)
		} else if !slices.Contains(standIns, value) {
			fields[i] = Text(field)
		}
	}
	return strings.Join(fields, "&")
}
