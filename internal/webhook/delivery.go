package webhook

import (
	"cmp"
	"encoding/json"
	"fmt"
	"mime"
	"net/url"
	"strings"
)

// Delivery is the content of a signed post.
type Delivery struct {
	// ID is the provider's, which its retries have too; "": the post has none.
	ID string
	// Data is the body, or for a form its fields as a JSON object.
	Data []byte
	// Challenge is set if Slack only tests the address, and wants this text back.
	Challenge string
}

// Open reads a body that Verify has accepted. The error is for the sender.
func (s *Signature) Open(contentType string, body []byte) (d Delivery, err error) {
	d = Delivery{ID: s.id, Data: body}
	// The content type is not signed, so it must not make a form of signed JSON.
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
			d.Challenge = n.Challenge
		}
	}
	return d, nil
}

// names are the fields of a body that say which delivery it is.
type names struct {
	ID, Type, Challenge string
	EventID             string `json:"event_id"`
	TriggerID           string `json:"trigger_id"`
	Payload             string // has the JSON of an interaction in Slack
}

func namesIn(data []byte) (n names) {
	_ = json.Unmarshal(data, &n) // a field that is no string stays empty
	return n
}

const mostFields = 1000

// formAsJSON makes a string of each field, and a list of one that is repeated.
func formAsJSON(form string) ([]byte, error) {
	if strings.Count(form, "&") >= mostFields {
		return nil, fmt.Errorf("want a form of %d fields at most", mostFields)
	}
	fields, err := url.ParseQuery(strings.ReplaceAll(form, ";", "%3B")) // in a form it is a letter like any other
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
