package flow

import (
	"encoding/base64"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// LifecycleSources begins the source of each lifecycle event.
const LifecycleSources = "/sidestep/lifecycle/"

// A run that a lifecycle event has started sends none. Any sender can write such a source, so our own events have a signature
// in this attribute. It covers the type and the data too, or a sink could put it on an order.
const signatureAttribute = "sidestepsignature"

func lifecycleText(e *event.Event) string {
	digest := Digest(e)
	return "lifecycle " + string(digest[:]) + e.Type
}

// SignLifecycle returns a lifecycle event with our signature.
func (s *Signer) SignLifecycle(e *event.Event) *event.Event {
	return e.With(event.Attribute{Name: signatureAttribute, Value: base64.RawURLEncoding.EncodeToString(s.sign(e, lifecycleText(e)))})
}

// IsUnsignedLifecycle reports whether e has the source of a lifecycle event, although none of our keys has signed it.
func (s *Signer) IsUnsignedLifecycle(e *event.Event) bool {
	if !strings.HasPrefix(e.Source, LifecycleSources) {
		return false
	}
	sum, err := base64.RawURLEncoding.DecodeString(e.Get(signatureAttribute))
	return err != nil || !s.signed(sum, e, lifecycleText(e))
}
