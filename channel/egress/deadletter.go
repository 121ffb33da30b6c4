package egress

import (
	"encoding/base64"
	"net/http"
	"strconv"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// The extension attributes that Knative adds to a dead letter.
const (
	errorDest = "knativeerrordest"
	errorCode = "knativeerrorcode"
	errorData = "knativeerrordata"

	// maxErrorData bounds knativeerrordata, in characters of base64.
	maxErrorData = 1024
)

// DeadLetter returns a copy of e with attributes that describe the failure: the URL, the response status (500 if there was no
// response), and the start of the response body or error text. They replace the attributes of an earlier failure.
func DeadLetter(e *event.Event, dest string, r Result) *event.Event {
	status := r.Status
	if status == 0 {
		status = http.StatusInternalServerError
	}
	dest, body := unwrap(dest, r.Body)
	if len(body) == 0 {
		body = r.why(0)
	}
	attrs := []event.Attribute{
		{Name: errorDest, Value: dest},
		{Name: errorCode, Value: strconv.Itoa(status)},
	}
	// Truncate before encoding: truncated base64 does not decode.
	body = body[:min(len(body), base64.StdEncoding.DecodedLen(maxErrorData))]
	letter := e.With(append(attrs, event.Attribute{Name: errorData, Value: base64.StdEncoding.EncodeToString(body)})...)
	if len(body) == 0 {
		letter.Attributes = letter.Attributes[:len(letter.Attributes)-1] // omit the empty knativeerrordata
	}
	return letter
}

// Revive undoes DeadLetter: it returns a copy of the event without the reason why it failed.
func Revive(letter *event.Event) *event.Event {
	return letter.Without(errorDest, errorCode, errorData)
}

// FailureOf reconstructs the failed URL and its response from a dead letter's attributes.
func FailureOf(letter *event.Event) (dest string, r Result) {
	code, _ := strconv.Atoi(letter.Get(errorCode)) // DeadLetter wrote both attributes, so they parse
	body, _ := base64.StdEncoding.DecodeString(letter.Get(errorData))
	return letter.Get(errorDest), Result{Status: code, Body: body, Err: ErrStatus}
}
