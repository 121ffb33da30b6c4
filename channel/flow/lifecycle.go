package flow

import (
	"encoding/base64"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// LifecycleSources is the prefix of every lifecycle event's source.
const LifecycleSources = "/sidestep/lifecycle/"

// signatureAttribute proves that Sidestep itself sent a lifecycle event, which announces that a run has started or ended. The signature
// covers the event's type and data, so it cannot be reused for another event.
//
// The proof matters because a run that is started by a lifecycle event is not announced in turn. A sender could otherwise hide its run by
// disguising its event as a lifecycle event.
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
