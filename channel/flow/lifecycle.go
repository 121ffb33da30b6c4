package flow

import (
	"encoding/base64"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// LifecycleSources is the prefix of every lifecycle event's source.
const LifecycleSources = "/sidestep/lifecycle/"

// signatureAttribute proves that a lifecycle event, which announces a run's start or end, came from Sidestep. We do not announce runs that
// a lifecycle event started. Without the signature, a sender could hide its run by posting a fake lifecycle event. The signature covers the
// type and data, so it cannot be copied to another event.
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
