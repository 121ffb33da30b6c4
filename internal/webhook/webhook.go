// Package webhook checks the signatures of webhooks, and reads what they deliver. It has no I/O and no clock.
//
// Each scheme is an HMAC-SHA256 of a prefix and the body. They differ in their headers, and in where the delivery has its id.
package webhook

import (
	"encoding/json"
	"strings"
)

// MetadataKey in the document.metadata of a workflow has its Spec.
const MetadataKey = "sidestep.dev/webhook"

// SecretKey is the key of a secret that has the signing secret.
const SecretKey = "secret"

// The schemes.
const (
	GitHub   = "github"
	Slack    = "slack"
	Standard = "standard"
	Stripe   = "stripe"
)

// Spec says how posts are signed.
type Spec struct {
	Scheme string `json:"scheme"`
	// Secret is the name of a secret in the workflow's namespace.
	Secret string `json:"secret"`
}

// In returns the Spec in a workflow's definition, which is JSON, or nil. A Spec that cannot be read lets no post in.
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
