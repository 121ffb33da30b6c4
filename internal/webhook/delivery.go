package webhook

import (
	"cmp"
	"encoding/json"
	"fmt"
	"mime"
	"net/url"
	"strings"
)

// Delivery is the content of a signed webhook request.
type Delivery struct {
	// ID is the provider's delivery ID, which stays the same across retries. It may be empty.
	ID string
	// Data is the body, or for a form its fields as a JSON object.
	Data []byte
	// Probe is true if the provider is only testing the webhook URL. Respond with 200, and Challenge as the body.
	Probe     bool
	Challenge string
}

// Open parses a body that Verify has accepted. Errors are safe to show to the sender.
func (s *Signature) Open(contentType string, body []byte) (d Delivery, err error) {
	d = Delivery{ID: s.id, Data: body, Probe: s.ping || s.scheme == Slack && IsCertificateCheck(body)}
	// Never parse valid JSON as a form. Content-Type is not signed, so an attacker could set it to change the body's meaning.
	if mediaType, _, _ := mime.ParseMediaType(contentType); mediaType == "application/x-www-form-urlencoded" && !json.Valid(body) {
		if d.Data, err = formAsJSON(string(body)); err != nil {
			return d, err
		}
	}
	switch s.scheme {
	case Stripe:
		d.ID = namesIn(d.Data).ID
	case Slack:
		n := namesIn(d.Data)
		if d.ID = cmp.Or(n.EventID, n.TriggerID, namesIn([]byte(n.Payload)).TriggerID); n.Type == "url_verification" {
			d.Probe, d.Challenge = true, n.Challenge
		}
	}
	return d, nil
}

// MaxCertificateCheck limits the body of Slack's certificate check, in bytes.
const MaxCertificateCheck = 1 << 10

// IsCertificateCheck reports whether body is the form with which Slack tests the TLS of an address. Slack does not sign it.
func IsCertificateCheck(body []byte) bool {
	return len(body) <= MaxCertificateCheck && !json.Valid(body) && strings.Contains("&"+string(body)+"&", "&ssl_check=1&")
}

// names holds the body fields that identify a delivery.
type names struct {
	ID, Type, Challenge string
	EventID             string `json:"event_id"`
	TriggerID           string `json:"trigger_id"`
	Payload             string // the JSON of a Slack interaction
}

func namesIn(data []byte) (n names) {
	_ = json.Unmarshal(data, &n) // best effort: a field that is missing or not a string stays empty
	return n
}

const maxFields = 1000

// formAsJSON converts a form to a JSON object. Each field becomes a string, or an array if it is repeated.
func formAsJSON(form string) ([]byte, error) {
	if strings.Count(form, "&") >= maxFields {
		return nil, fmt.Errorf("want a form of %d fields at most", maxFields)
	}
	fields, err := url.ParseQuery(strings.ReplaceAll(form, ";", "%3B")) // escape semicolons: forms allow them, but ParseQuery does not
	if err != nil {
		return nil, fmt.Errorf("read the form: %w", err)
	}
	object := make(map[string]any, len(fields))
	for name, values := range fields {
		if object[name] = values; len(values) == 1 {
			object[name] = values[0]
		}
	}
	return json.Marshal(object)
}
