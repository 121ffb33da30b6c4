package flow

import (
	"encoding/base64"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// LifecycleSources is the prefix of every lifecycle event's source.
const LifecycleSources = "/sidestep/lifecycle/"

// signatureAttribute proves that Sidestep emitted a lifecycle event. A run started by such an event emits no lifecycle events
// itself, so a forged event could hide a run. The signature covers type and data, and so cannot be copied to another event.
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
