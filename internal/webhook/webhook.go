// Package webhook verifies webhook signatures and parses the deliveries. It does no I/O and never reads the clock.
//
// Every scheme is an HMAC-SHA256 of a prefix and the body. The schemes differ in their headers and in where the delivery ID is.
package webhook

import (
	"encoding/json"
	"strings"
)

// MetadataKey is the key in a workflow's document.metadata that holds its webhook Spec.
const MetadataKey = "sidestep.dev/webhook"

// SecretKey is the entry within a Secret that holds the signing key.
const SecretKey = "secret"

// PreviousKey is the optional entry that holds a second signing key during a key rotation.
const PreviousKey = "previous"

// The supported signature schemes.
const (
	GitHub   = "github"
	Slack    = "slack"
	Standard = "standard"
	Stripe   = "stripe"
)

// Spec describes how webhook requests are signed.
type Spec struct {
	Scheme string `json:"scheme"`
	// Secret is the name of a secret in the workflow's namespace.
	Secret string `json:"secret"`
}

// In returns the Spec in a workflow's JSON definition, or nil. An invalid Spec is returned as an empty one, which rejects all requests.
func In(definition string) *Spec {
	if !strings.Contains(definition, MetadataKey) {
		return nil
	}
	var file struct {
		Document struct{ Metadata map[string]json.RawMessage }
	}
	err := json.Unmarshal([]byte(definition), &file)
	text, given := file.Document.Metadata[MetadataKey]
	if err == nil && !given {
		return nil
	}
	var s Spec
	if json.Unmarshal(text, &s) != nil {
		return &Spec{}
	}
	return &s
}
