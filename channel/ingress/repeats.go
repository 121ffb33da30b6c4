package ingress

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
)

// RepeatHeader is set to "true" in the response to a duplicate event, which does not start a new run.
const RepeatHeader = "Sidestep-Repeat"

// sender identifies who posted the event, by the bearer token's issuer and subject, or returns "". It does not verify the token: Admit has
// done that if the channel requires one.
func (x *exchange) sender() string {
	if x.Admit == nil || !x.channel.Deduplicates() {
		return ""
	}
	_, rest, _ := strings.Cut(x.request.Field("Authorization"), ".")
	payload, _, _ := strings.Cut(rest, ".")
	text, _ := base64.RawURLEncoding.DecodeString(payload) // invalid base64 makes Unmarshal fail below
	var claims struct{ Iss, Sub string }
	if json.Unmarshal(text, &claims) != nil {
		return ""
	}
	return claims.Iss + " " + claims.Sub
}

var askAgain = refusal{
	status: http.StatusServiceUnavailable, retryAfter: retryAfterFull,
	text: "the event is stored, but the payload store is unavailable: send it again for the answer, and it still runs once",
}

// afterStoring takes the results of Accept. If the event was a duplicate and its client wants an answer, it makes the client wait for the
// original run's answer. If it returns an error, the event is stored, but this client cannot get the answer.
func (x *exchange) afterStoring(r *channel.Repeat, err error) error {
	x.repeat = r != nil
	switch {
	case x.waiter == nil, r == nil && err == nil:
		return nil
	case errors.Is(err, channel.ErrUndecided):
		return askAgain
	case !r.Same:
		return refusal{status: http.StatusConflict, text: "an event with this source and id was accepted before, and this one does not run: " +
			"for that run's answer send the same data as the same sender, or the same " + TokenHeader + "; for a new run choose another id"}
	case r.Caller.ID == "":
		x.remark = "the event was accepted before, and nobody asked for its answer then"
		if x.waiter.named {
			return refusal{status: http.StatusConflict, text: x.remark}
		}
		x.waiter.close()
		x.waiter = nil
		return nil
	}
	if x.waiter.call, err = x.waiter.call.Follow(x.request.Context(), r.Caller, r.At); err != nil {
		return askAgain
	}
	x.waiter.repeat = true
	return nil
}
