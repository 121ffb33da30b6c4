package flow

import (
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// An event may be stored after its step has answered, while delivery to the reply address is still pending. The record then also
// holds the answer. The answer's header names are prefixed with answerPrefix. The answer's data is appended to the event's data,
// and the answerBytes header says how many bytes were appended.
const (
	answerPrefix = "sidestep-answer-"
	answerBytes  = "sidestep-answer-bytes"
)

// Enclose adds a step's answer to r, the record of the step's input event.
func Enclose(r, answer *backend.Record) {
	r.Header = append(r.Header, backend.Header{Name: answerBytes, Value: strconv.Itoa(len(answer.Data))})
	for _, h := range answer.Header {
		r.Header = append(r.Header, backend.Header{Name: answerPrefix + h.Name, Value: h.Value})
	}
	r.Data = slices.Concat(r.Data, answer.Data)
}

// Disclose splits a record made by Enclose into the step's input event and its answer. ok is false if r holds no answer.
func Disclose(r *backend.Record) (entered, answer backend.Record, ok bool) {
	n, err := strconv.Atoi(HeaderValue(r, answerBytes))
	if err != nil || n < 0 || n > len(r.Data) {
		return *r, answer, false
	}
	entered, at := *r, len(r.Data)-n
	entered.Header, entered.Data, answer.Data = nil, r.Data[:at:at], r.Data[at:]
	for _, h := range r.Header {
		if name, is := strings.CutPrefix(h.Name, answerPrefix); is {
			answer.Header = append(answer.Header, backend.Header{Name: name, Value: h.Value})
		} else {
			entered.Header = append(entered.Header, h)
		}
	}
	return entered, answer, true
}

// Answered reports whether a record holds a step's answer in addition to the step's input event.
func Answered(r *backend.Record) bool { return HeaderValue(r, answerBytes) != "" }

// HeaderValue returns the value of an internal header, "" if there is none.
func HeaderValue(r *backend.Record, name string) string {
	for i := range r.Header {
		if r.Header[i].Name == name {
			return r.Header[i].Value
		}
	}
	return ""
}
